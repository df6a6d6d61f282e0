"""Builds the subcommands that the `effects`, `sessions` and `outbox` commands have in common.

Each lists work that is stuck (external calls, sessions or outgoing messages), and lets an operator resolve it by name.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence

import click

from ..operations.audit.earlier_try import EarlierTry
from ..operations.commands import STATUS
from ..operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from ..operations.failed_messages.once_keys import FINISHED, SEND_AGAIN
from ..operations.pending import Change, Finished, InvalidNames, Pending, change_each
from ..operations.risks import accepting, kinds_of, refusal_with_options
from ..operations.shown import Shown, versions_of
from ..operations.status.report import LISTS, with_next_steps
from ..operations.steps import Step
from ..operations.stuck_work.sessions import BlockedSession
from ..operations.text import age, public_fields
from .invocation import ExitCode
from .operating import Operator, change_options, limit_option, limited, operator_command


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
        if not items:
            out.line(if_none)
        operator.finish({"count": len(items), "items": listed}, gaps)
        return ExitCode.ATTENTION if items else ExitCode.OK

    return command


def change_command(action: str, change: Change, done: str, *, consequence: str = "") -> click.Command:
    """Build a subcommand that applies `change` to the external call, session or outbox message that the user names.

    The docstring of `change` becomes the help text. `done` is printed on success, for example "discarded", and
    `consequence` after it.
    """

    @click.command(action, help=change.__doc__)
    @click.argument("name")
    @change_options
    @operator_command
    async def command(operator: Operator, name: str, dry_run: bool, why: str | None) -> ExitCode:
        return await apply(operator, change, [name], done, dry_run=dry_run, why=why, consequence=consequence)

    return command


async def apply(
    operator: Operator,
    change: Change,
    names: Sequence[str],
    done: str,
    *,
    dry_run: bool,
    why: str | None,
    consequence: str = "",
    after_names: Sequence[str] = (),
    options: Sequence[str] = (),
    parameters: Mapping[str, object] | None = None,
    gaps: Gaps | None = None,
) -> ExitCode:
    """Change the named items, and print each one. `done` names the change, for example "discarded".

    `after_names` and `options` are the command's other arguments, for printing it again without its invalid names.
    `parameters` tell this change from another in the audit trail.
    """
    services, out = operator.services, operator.out
    gaps = gaps or Gaps()
    earlier_try = EarlierTry(services, str(click.get_current_context().command.name), parameters or {})
    finished = Finished(earlier_try) if len(names) > 1 else None
    items: list[Pending] = []
    skipped: list[Pending] = []
    shown: Shown | None = None

    async def show() -> None:
        nonlocal shown
        found = [item async for item in change_each(change, services, names, None, finished=finished)]
        show_items(operator, found)
        shown = versions_of(found)

    try:
        audit = await operator.begin_change(why, dry_run=dry_run, show=show)
        async for item in change_each(change, services, names, audit, operator.risks, shown, finished):
            if item.refused:
                out.line(f"{subject(item)}: skipped.")
                out.paragraph("  ", refusal_with_options(item.refused))
                skipped.append(item)
                continue

            out.line(f"{subject(item)}: {'would be ' if dry_run else ''}{done}.")
            if dry_run and item.calls:
                out.paragraph("  ", item.calls_text)
            if item.consequence or consequence:
                out.paragraph("  ", item.consequence or consequence)
            items.append(item)
    except InvalidNames as error:
        if not error.valid:
            raise
        command = operator.invocation.command_line(same_command(operator, [*error.valid, *after_names], options))
        raise InvalidRequest(f"{error} To change only the others, run: {command}") from error
    except (InvalidRequest, ServiceUnavailable) as error:
        if not items:
            raise
        gaps.errors.append(error)
    except asyncio.CancelledError:
        gaps.errors.append(ServiceUnavailable("Interrupted. One more item may or may not have been changed."))

    earlier = finished.names if finished else {}
    for name, sentence in earlier.items():
        out.line(f"{name}: {sentence}")

    if items and not dry_run:
        was_finished = any(item.state == FINISHED for item in items)
        operator.show_step(Step(SEND_AGAIN if was_finished else "See what is left to do.", STATUS))

    changed = list(map(for_json, items))
    result: Mapping[str, object]
    result = changed[0] if len(names) == len(changed) == 1 else {"count": len(changed), "items": changed}
    at_risk = {"skipped": [_skipped_for_json(item) for item in skipped]} if skipped else {}
    outcome = "skipped" if skipped and not items else done
    if earlier:
        result = {**result, "finished_earlier": list(earlier)}
    operator.finish({"dry_run": dry_run, **result, **at_risk, "outcome": outcome}, gaps)
    return ExitCode.ATTENTION if skipped else ExitCode.OK


def show_items(operator: Operator, items: Sequence[Pending]) -> None:
    """Print the state of the items that a question is about."""
    for item in items:
        operator.out.paragraph(f"{subject(item)}: ", f"{item.state}, {age(item.since)} old. {item.description}")
        if item.calls:
            operator.out.paragraph("  ", item.calls_text)


def _skipped_for_json(item: Pending) -> dict[str, object]:
    return {**for_json(item), "risks": kinds_of(item.refused), "detail": refusal_with_options(item.refused)}


def same_command(operator: Operator, arguments: Sequence[str], options: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the words that run the current subcommand on other `arguments`, with its `change_options`."""
    context = click.get_current_context()
    command = context.command_path.split()[-2:]
    why = context.params["why"]
    options = [*options, *accepting(sorted(operator.risks.accepted))]
    options = [*options, *(["--dry-run"] if context.params["dry_run"] else []), *(["--why", why] if why else [])]
    if any(argument.startswith("-") for argument in arguments):
        return *command, *options, "--", *arguments
    return *command, *arguments, *options


def for_json(item: Pending) -> dict[str, str]:
    return {"name": item.name, "message_id": item.message_id, "partition": item.partition}


def subject(item: Pending) -> str:
    session_id = item.address.session_id if isinstance(item, BlockedSession) else None
    session = f", session {session_id}" if session_id else ""
    return f"Message {item.message_id} ({item.owner}, partition {item.partition}{session})"
