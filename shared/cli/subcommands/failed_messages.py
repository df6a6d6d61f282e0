"""Implements the `list`, `show`, `resubmit` and `discard` subcommands for failed messages.

Two commands share them: `dead-letters` for Service Bus messages and poison queues, and `parked` for the messages that
the app has saved in a table.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any, BinaryIO

import click

from ...operations.changes.messages import ChangeMessages
from ...operations.dev.tracebacks import read_tracebacks
from ...operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from ...operations.failed_messages.causes import cause_of, where_to_look
from ...operations.failed_messages.copies.edits import Edit
from ...operations.failed_messages.model import PURGED, FailedMessage, NotFound, Selection, displayed, open_by_name
from ...operations.failed_messages.repair.results import remarks_on
from ...operations.failed_messages.repair.selection import find_listed, listing_options, with_partitions
from ...operations.message_ids import listed, shortened
from ...operations.next_steps import Step
from ...operations.status.awaited_messages import step_for_opened
from ...operations.status.report import source_for
from ...operations.text import age, labelled, shell_words, tally
from ...operations.times import parse_age
from ..terminal.changing import carry_out, print_causes, print_rows
from ..terminal.invocation import ExitCode
from ..terminal.operating import Operator, change_options, limit_option, limited, operator_command

_DETAILED = 50
"""The most results to print. If there are more, successful results are left out, except for their remarks."""
_MAX_BODY_BYTES = 100 * 2**20
"""The largest message size that Service Bus Premium allows."""


def _duration(text: str) -> timedelta:
    try:
        return parse_age(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _property(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not name or not equals:
        raise click.BadParameter("Expected NAME=VALUE.")
    return name, value


def _filters[F: Callable[..., Any]](command: F) -> F:
    for option in (
        click.option(
            "--younger-than", type=_duration, metavar="AGE", help="Select by maximum age, such as 90s or 36h."
        ),
        click.option("--older-than", type=_duration, metavar="AGE", help="Select by minimum age, such as 15m or 7d."),
        click.option("--message-id", metavar="ID", help="Select by message id, identity or key."),
        click.option(
            "--cause",
            metavar="TEXT",
            help="Select by text in the description, or by a whole cause as `status` prints it after `=`.",
        ),
        click.option("--reason", help="Select by failure reason, such as Malformed."),
        click.option("--consumer", help="Select by consumer, function or source, or by another queue's name."),
        click.argument("names", nargs=-1, callback=lambda _, __, names: frozenset(names)),
    ):
        command = option(command)
    return command


_all_option = click.option("--all", "everything", is_flag=True, help="Select all messages if no filter is given.")
save_body_option = click.option(
    "--save-body", type=click.Path(dir_okay=False, path_type=Path), help="Write the exact body to a new file."
)


def save(path: Path | None, body: bytes) -> None:
    """Write `body` to the --save-body file, if given. Never overwrite a file, because the user may have edited it."""
    if path:
        with path.open("xb") as file:
            file.write(body)


@contextmanager
def listed_by(command: str, options: Sequence[str] = ()) -> Iterator[None]:
    """Name the command that lists the valid names, if the enclosed code does not find one."""
    try:
        yield
    except NotFound as error:
        raise _with_hint(error, command, options) from error


def _with_hint(
    error: InvalidRequest | ServiceUnavailable, command: str, options: Sequence[str] = ()
) -> InvalidRequest | ServiceUnavailable:
    listing = shell_words((command, "list", *options))
    return InvalidRequest(f"{error} `{listing}` shows the names.") if isinstance(error, NotFound) else error


def _section() -> str:
    group = click.get_current_context().parent
    return str(group and group.command.name)


@click.command("list")
@_filters
@limit_option
@click.option("--settled", is_flag=True, help="Only for `parked`: include resubmitted and discarded events.")
@operator_command
async def _list(operator: Operator, limit: int | None, **filters: Any) -> None:
    """List messages, oldest first."""
    gaps, selection = Gaps(), Selection(**filters)
    source = source_for(operator.services, _section(), selection)
    found, count = await find_listed(operator.services, source, selection, gaps)

    messages = sorted(found, key=lambda each: each.since)
    shown, reasons = limited(operator, messages, limit, gaps), Counter(each.reason for each in messages)
    shown = await with_partitions(source, shown, gaps)
    if messages:
        _print_list(operator, shown)
        operator.out.line()
        part = f", of which {len(messages):,} were read" if count > len(messages) else ""
        operator.out.line(f"{count:,} in total{part}: {tally(reasons)}")
    elif count:
        operator.out.line(f"{count:,} in total.")
    elif not gaps.errors:
        operator.out.line("No messages.")
    operator.finish({"count": count, "reasons": reasons, "messages": shown}, gaps)


def _print_list(operator: Operator, messages: Sequence[FailedMessage]) -> None:
    rows = []
    for message in messages:
        id = message.message_id or message.identity or "-"
        id = shortened(id) if operator.out.fits_width else id
        state = message.state or ("reopened" if message.earlier_action else "")
        cause = cause_of(message.description)
        rows.append((message.name, message.reason, id, listed(message.partitions), age(message.since), state, cause))
    operator.out.table(("name", "reason", "message id", "partition", "age", "", "cause"), rows, optional="partition")


@click.command("show")
@click.argument("name")
@click.option("--body", is_flag=True, help="Show the body, which may contain personal data.")
@click.option("--properties", is_flag=True, help="Show the values of properties, system properties and HTTP headers.")
@save_body_option
@operator_command
async def _show(operator: Operator, name: str, body: bool, properties: bool, save_body: Path | None) -> None:
    """Show one message and the recommended action. NAME may also be its message id, identity or key."""
    source, out = source_for(operator.services, _section(), Selection(names=frozenset({name}))), operator.out
    with listed_by(source.command, listing_options(source)):
        message = await open_by_name(source, name)
    if message.failed.purged_at and (body or save_body):
        raise InvalidRequest(PURGED, name=name)
    save(save_body, message.delivery.body)
    result, values = message.details(), {**message.delivery.headers, **message.delivery.properties}
    failed = message.failed
    result |= where_to_look(
        operator.services.target, failed.reason, message.delivery, was_bound=not failed.unbound_body
    )
    out.table(("", ""), [(f"{failed.reason}:", cause_of(failed.description))])
    out.line()
    facts = labelled(displayed(failed, result))
    if properties:
        facts += [(f"property {name}", str(value)) for name, value in values.items()]
        facts += [(f"system property {name}", str(value)) for name, value in message.delivery.system_properties.items()]
    out.table(("", ""), facts)
    if traceback := (await read_tracebacks(operator.services.target)).of_rejected(failed):
        result["traceback"] = traceback
        out.text(f"\n{traceback}\n")
    if properties:
        result["properties"] = values
    if save_body:
        out.line(f"Saved the body to {save_body}.")
    if not message.failed.state:
        step = await step_for_opened(operator.services, source, message)
        if step.present:
            out.paragraph("  Now: ", step.present)
        result["next_step"] = operator.show_step(_after_saving(step) if save_body else step)
    if body:
        result["body"] = message.delivery.body
        out.text(message.delivery.body.decode(errors="backslashreplace"))
    operator.finish(result)


def _after_saving(step: Step) -> Step:
    """Leave out the command that saves the body."""
    if step.command.saves_body and step.otherwise:
        step = replace(step.otherwise, facts=step.text)
    return replace(step, preparation=None, otherwise=step.otherwise and _after_saving(step.otherwise))


@click.command("resubmit")
@_filters
@_all_option
@change_options
@click.option("--body", type=click.File("rb"), metavar="FILE", help="Replace the body of one message.")
@click.option("--new-id", metavar="ID", help="Give one message another id.")
@click.option("--partition-key", metavar="KEY", help="Set the partition key, and the session id if there is one.")
@click.option("--subject", help="Set the subject, or the type of a parked event.")
@click.option("--property", "properties", type=_property, multiple=True, metavar="NAME=VALUE", help="Set a property.")
@click.option("--remove-property", "remove_properties", multiple=True, metavar="NAME", help="Remove a property.")
@click.option("--to", metavar="CONSUMER", help="Deliver to this successor of a removed consumer.")
@click.option("--beyond-retention", is_flag=True, help="Include messages whose markers may have expired.")
@operator_command
async def _resubmit(
    operator: Operator,
    *,
    everything: bool,
    body: BinaryIO | None,
    new_id: str | None,
    partition_key: str | None,
    subject: str | None,
    properties: Sequence[tuple[str, str]],
    remove_properties: tuple[str, ...],
    to: str | None,
    beyond_retention: bool,
    **filters: Any,
) -> ExitCode:
    """Deliver failed messages to their consumer again. They are then removed from the list of failed messages.

    A message whose copy may do harm is skipped. With --to, name the removed consumer with --consumer.
    """
    selection = _selection(filters, everything=everything)
    content = body.read(_MAX_BODY_BYTES + 1) if body else None
    if len(content or b"") > _MAX_BODY_BYTES:
        raise InvalidRequest(f"The --body file is larger than {_MAX_BODY_BYTES // 2**20} MiB.")
    edit = Edit(
        body=content,
        new_id=new_id,
        partition_key=partition_key,
        subject=subject,
        properties=dict(properties),
        remove_properties=remove_properties,
    )
    return await _run(
        operator, ChangeMessages(_section(), selection, edit=edit, beyond_retention=beyond_retention, to=to)
    )


@click.command("discard")
@_filters
@_all_option
@change_options
@operator_command
async def _discard(operator: Operator, everything: bool, **filters: Any) -> ExitCode:
    """Give messages up without processing them. The audit trail keeps a copy, and a parked event keeps its body.

    Dead letters of an entity that the app does not read are skipped, unless you name them or pass it as --consumer.
    """
    return await _run(operator, ChangeMessages(_section(), _selection(filters, everything=everything), discards=True))


ACTIONS = (_list, _show, _resubmit, _discard)


def _selection(filters: dict[str, Any], *, everything: bool) -> Selection:
    if not any(filters.values()) and not everything:
        raise InvalidRequest(
            "Select messages by name, --consumer, --reason, --cause, --message-id or age, or pass --all."
        )
    return Selection(**filters)


async def _run(operator: Operator, change: ChangeMessages) -> ExitCode:
    """Print the results even after an interruption."""
    attempt = await carry_out(operator, change, interrupted="Interrupted after {:,} of {:,} messages.")
    results, gaps, dry_run = attempt.results, attempt.gaps, operator.dry_run
    gaps.errors = [_with_hint(each, change.section) for each in gaps.errors]
    if dry_run and len(results) > 1:
        print_causes(operator, attempt)
    if len(results) > _DETAILED:
        gaps.warnings += remarks_on(results)

    rows = [
        replace(row, detail=result.detail)  # with the options that the result advises
        for row, result in zip(attempt.rows, results, strict=True)
        if len(results) <= _DETAILED or not result.outcome.is_done
    ]
    print_rows(operator, rows[:_DETAILED], with_diffs=dry_run)
    if results:
        operator.out.line(tally(Counter(row.outcome for row in attempt.rows)))
    elif not gaps.errors:
        operator.out.line("No messages match.")

    counts = Counter(result.outcome.value for result in results)
    left = sum(not result.outcome.is_done for result in results)
    if left > _DETAILED and not operator.out.as_json:
        gaps.note(f"Showing {_DETAILED} of the {left:,} messages that remain. --json shows all results.")
    operator.finish({"dry_run": dry_run, "counts": counts, "results": results}, gaps)
    return ExitCode.ATTENTION if left or attempt.is_unfinished else ExitCode.OK
