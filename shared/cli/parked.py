"""The `parked` command manages the rejected messages that the app has saved (parked) for an operator."""

import click

from .subcommands.failed_messages import ACTIONS

command = click.Group(
    "parked",
    ACTIONS,
    help="""Rejected messages of event hubs, webhooks and `@app.once` functions.

    The app cannot dead-letter these, so it saves (parks) them in a table. For parked outgoing messages, see `outbox`.
    """,
)
