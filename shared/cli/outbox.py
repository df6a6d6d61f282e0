"""The `outbox` command lists, sends and discards outgoing messages that were committed but have not been sent."""

import click

from ..operations import outbox
from .pending import change_command, list_command

command = click.Group(
    "outbox",
    [
        list_command("outbox", "No late or parked outbox messages."),
        change_command("send", outbox.send, "queued for sending"),
        change_command("give-up", outbox.give_up, "parked"),
        change_command("discard", outbox.discard, "discarded"),
    ],
    help="Published messages that have not been sent.",
)
