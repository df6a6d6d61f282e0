"""The `dead-letters` command lists, shows, resubmits and discards dead-lettered Service Bus messages."""

import click

from .failed_messages import ACTIONS

command = click.Group("dead-letters", ACTIONS, help="Messages in Service Bus dead-letter queues.")
