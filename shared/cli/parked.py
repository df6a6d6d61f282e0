"""The `parked` command."""

import click

from .failed_messages import ACTIONS

command = click.Group("parked", ACTIONS, help="Failed events from event hubs and webhooks.")
