"""Builds the subcommands that the `effects`, `sessions` and `outbox` commands have in common.

Each lists work that is stuck (external calls, sessions or outgoing messages), and lets an operator resolve it by name.
"""

import json
from collections.abc import Sequence

import click

from ...operations.audit.earlier_try import FINISHED_EARLIER
from ...operations.changes.driver import Change
from ...operations.changes.items import ChangeItems, InvalidNames, Operation
from ...operations.commands import STATUS
from ...operations.errors import Gaps, InvalidRequest
from ...operations.failed_messages.once.keys import FINISHED, SEND_AGAIN
from ...operations.next_steps import Step
from ...operations.pending import MAX_NAMES, Pending
from ...operations.risks import accepting, kinds_of, refusal_with_options
from ...operations.status.report import LISTS, with_next_steps
from ...operations.stuck_work.sessions import BlockedSession
from ...operations.text import age, public_fields
from ..terminal.changing import carry_out
from ..terminal.invocation import ExitCode
from ..terminal.operating import Operator, change_options, limit_option, limited, operator_command

_INTERRUPTED = "Interrupted. One more item may or may not have been changed."


def list_command(group: str, if_none: str, summary: str = "List the items that need attention.") -> click.Command:
    """Build the `list` subcommand of the command `group`. It prints `if_none` when there is nothing to list."""
    details = "They are listed oldest first, each with its next step. Exit code 1 if there are any."

    @click.command("list", help=f"{summary}\n\n{details}")
    @limit_option
    @operator_command
    async def command(operator: Operator, limit: int | None) -> ExitCode:
        gaps, out, listed = Gaps(), operator.out, []
        items = await LISTS[group](operator.services)
        count = len(limited(operator, items, limit, gaps))
        for item in await with_next_steps(operator.services, items, gaps, count):
            out.line(f"{item.full_name}: {item.state}, {age(item.since)} old")
            out.paragraph("  ", f"{subject(item)}: {item.description}")
            for call in item.calls:
                result = f" {json.dumps(call['result'])}" if call["state"] == "done" else ""
                detail = f" ({call['detail']})" if call["detail"] else ""
                out.line(f"  Effect {call['effect']}: {call['state']}{result}{detail}")
            listed.append(public_fields(item) | {"next_step": operator.show_step(item.next_step)})
        if not (items or gaps.errors):
            out.line(if_none)
        operator.finish({"count": len(items), "items": listed}, gaps)
        return ExitCode.ATTENTION if items else ExitCode.OK

    return command


def change_command(operation: Operation, *, consequence: str = "") -> click.Command:
    """Build a subcommand that applies `operation` to the external call, session or outbox message that the user names.

    The docstring of its change becomes the help text. `consequence` is printed after the outcome.
    """

    @click.command(operation.verb, help=operation.change.__doc__)
    @click.argument("name")
    @change_options
    @operator_command
    async def command(operator: Operator, name: str) -> ExitCode:
        return await apply(operator, ChangeItems(operation, [name]), operation.outcome, consequence=consequence)

    return command


async def apply(
    operator: Operator,
    change: Change[Pending],
    done: str,
    *,
    consequence: str = "",
    after_names: Sequence[str] = (),
    options: Sequence[str] = (),
) -> ExitCode:
    """Change the items, and print each one. `done` names the change, for example "discarded".

    `after_names` and `options` are the command's other arguments, for printing it again without its invalid names.
    """
    out, dry_run = operator.out, operator.dry_run

    def show(item: Pending) -> None:
        if item.refused:
            out.line(f"{subject(item)}: skipped.")
            out.paragraph("  ", refusal_with_options(item.refused))
            return

        out.line(f"{subject(item)}: {'would be ' if dry_run else ''}{done}.")
        if dry_run and item.calls:
            out.paragraph("  ", item.calls_text)
        if item.consequence or consequence:
            out.paragraph("  ", item.consequence or consequence)

    try:
        attempt = await carry_out(operator, change, show, _INTERRUPTED)
    except InvalidNames as error:
        if not error.valid:
            raise
        command = operator.invocation.command_line(same_command(operator, [*error.valid, *after_names], options))
        raise InvalidRequest(f"{error} To change only the others, run: {command}") from error

    earlier = [row for row in attempt.rows if row.outcome == FINISHED_EARLIER]
    for row in earlier:
        out.line(f"{row.name}: {row.detail}")
    if attempt.left_out:
        out.warn(f"Only the oldest {MAX_NAMES:,} keys are freed. Run the command again for {attempt.left_out:,} more.")

    items = [item for item in attempt.results if not item.refused]
    if items and not dry_run:
        was_finished = any(item.state == FINISHED for item in items)
        operator.show_step(Step(SEND_AGAIN if was_finished else "See what is left to do.", STATUS))

    changed = list(map(for_json, items))
    result: dict[str, object] = {"count": len(changed), "items": changed}
    if attempt.name_count == len(changed) == 1:
        result = {**changed[0]}
    if earlier:
        result["finished_earlier"] = [row.name for row in earlier]
    skipped = [_skipped_for_json(item) for item in attempt.results if item.refused]
    if skipped:
        result["skipped"] = skipped

    outcome = "skipped" if skipped and not items else done
    operator.finish({"dry_run": dry_run, **result, "outcome": outcome}, attempt.gaps)
    return ExitCode.ATTENTION if skipped or attempt.left_out else ExitCode.OK


def _skipped_for_json(item: Pending) -> dict[str, object]:
    return {**for_json(item), "risks": kinds_of(item.refused), "detail": refusal_with_options(item.refused)}


def same_command(operator: Operator, arguments: Sequence[str], options: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the words that run the current subcommand on other `arguments`, with its `change_options`."""
    command = click.get_current_context().command_path.split()[-2:]
    options = [*options, *accepting(sorted(operator.risks.accepted))]
    options += ["--dry-run"] if operator.dry_run else []
    options += ["--why", operator.why] if operator.why else []
    if any(argument.startswith("-") for argument in arguments):
        return *command, *options, "--", *arguments
    return *command, *arguments, *options


def for_json(item: Pending) -> dict[str, str]:
    return {"name": item.name, "message_id": item.message_id, "partition": item.partition}


def subject(item: Pending) -> str:
    session_id = item.address.session_id if isinstance(item, BlockedSession) else None
    session = f", session {session_id}" if session_id else ""
    return f"Message {item.message_id} ({item.owner}, partition {item.partition}{session})"
