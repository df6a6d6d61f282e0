"""The `outbox export` command writes the messages that the app has published for one of its consumers to a file."""

from datetime import datetime
from pathlib import Path

import click

from ...operations.errors import Gaps
from ...operations.replay.inputs import consumer_named
from ...operations.replay.outbox_export import OutboxExport
from ...operations.text import counted, moment
from ..terminal.invocation import ExitCode
from ..terminal.operating import TIME_WITH_ZONE, Operator, operator_command, risk_option

_WITHOUT_BODY = (
    "The outbox has no body for the messages above. They were too large, or were sent before the app kept messages "
    "for this consumer. Add a body to each one's entry, or remove the entry if `explain ID` shows it as processed."
)


@click.command("export")
@click.argument("consumer")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@click.option(
    "--since",
    type=TIME_WITH_ZONE,
    metavar="TIME",
    required=True,
    help="Leave out messages that arrived before this time, such as 2027-01-09T08:00:00Z.",
)
@risk_option
@operator_command
async def export(operator: Operator, consumer: str, file: Path, since: datetime) -> ExitCode:
    """Write the messages that the app has published for CONSUMER to a new FILE, for a restore or a back-fill.

    The file, which `replay` reads, has the sent and the unsent messages in order, but none that is parked or not yet
    due. Nothing is changed.

    Exit code 1 if a message's body was not kept. Each such message is named, and its entry has no body.
    """
    out = operator.out
    operator.show_target()
    declared = consumer_named(operator.services, consumer)

    gaps = Gaps()
    exported = await OutboxExport(operator.services, declared, since, operator.risks).write(file, gaps)

    out.line(f"Wrote {counted(exported.count, 'message')} for {declared.consumer.name} to {file}.")
    for message in exported.without_body:
        out.line(f"{file}:{message.line}: No body (message {message.message_id}, {moment(message.enqueued_at)} UTC)")
    if exported.without_body:
        gaps.warn(_WITHOUT_BODY)

    operator.finish({"file": file, "count": exported.count, "without_body": exported.without_body}, gaps)
    return ExitCode.ATTENTION if exported.without_body else ExitCode.OK
