"""The `dead-letters` command."""

import click

from .failed_messages import ACTIONS

command = click.Group("dead-letters", ACTIONS, help="Messages in Service Bus dead-letter queues.")
