"""The `dead-letters` command lists, shows, resubmits and discards dead letters and poison messages."""

import click

from .subcommands.failed_messages import ACTIONS

command = click.Group(
    "dead-letters",
    ACTIONS,
    help="""Messages in Service Bus dead-letter queues, or in a poison queue.

    The poison queue of an `@app.once` function's Storage queue is covered only if you name it, as in
    `--consumer labels-poison`. A plain `list` names those that hold messages.
    """,
)
