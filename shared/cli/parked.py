"""The `parked` command manages event hub and webhook events that failed and were saved (parked) for an operator."""

import click

from .failed_messages import ACTIONS

command = click.Group(
    "parked",
    ACTIONS,
    help="""Failed events from event hubs and webhooks.

    These sources have no dead-letter queue, so the app saves (parks) a rejected event in a table. The messages that an
    `@app.once` function has parked are here too. For parked outgoing messages, see `outbox`.
    """,
)
