"""The `sessions` command lists and unblocks Service Bus sessions that are blocked behind a failed message."""

import click

from ..operations.stuck_work import sessions
from .pending import change_command, list_command

command = click.Group(
    "sessions",
    [
        list_command("sessions", "No blocked sessions.", "List blocked sessions, and the message that each waits for."),
        change_command("unblock", sessions.unblock, "no longer awaited"),
    ],
    help="Sessions that are blocked behind a failed message.",
)
