"""The `parked` command manages event hub and webhook events that failed and were saved (parked) for an operator."""

import click

from .failed_messages import ACTIONS

command = click.Group("parked", ACTIONS, help="Failed events from event hubs and webhooks.")
