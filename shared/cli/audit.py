"""The `audit` command shows the changes that operators have made, and the messages that they edited or discarded."""

import json
import textwrap
from pathlib import Path

import click

from ..operations.audit.originals import parts_of
from ..operations.audit.trail import Action
from ..operations.errors import Gaps, InvalidRequest
from ..operations.message_ids import listed
from ..operations.search.resolver import actions_of, original_of
from ..operations.text import escaped, labelled
from .subcommands.failed_messages import listed_by, save, save_body_option
from .terminal.operating import Operator, limit_option, limited, operator_command
from .terminal.output import Output

command = click.Group("audit", help="Changes that operators have made.")
_WIDTH = 80
_MAX_SHOWN = 2_000
"""The most characters of a body or document that are printed."""


@command.command("list")
@click.argument("id", required=False)
@limit_option
@operator_command
async def _list(operator: Operator, id: str | None, limit: int | None) -> None:
    """List operators' actions, newest first.

    ID filters the list. It is the name that follows an action, any id of a message or a partition key value.
    """
    gaps = Gaps()
    actions = await actions_of(operator.services, id, gaps)
    shown = limited(operator, actions[::-1], limit, gaps)
    for action in shown:
        _print(operator.out, action)
    if not actions:
        operator.out.line("No actions.")
    operator.finish({"count": len(actions), "actions": shown}, gaps)


@command.command("show")
@click.argument("name")
@save_body_option
@operator_command
async def _show(operator: Operator, name: str, save_body: Path | None) -> None:
    """Show the original of a message that was edited, discarded or given to a successor. It may contain personal data.

    NAME is the name that follows the action in `audit list`, or any id of the message.
    """
    gaps = Gaps()
    with listed_by("audit"):
        action, original = await original_of(operator.services, name, gaps)
    if save_body and "body" not in original:
        raise InvalidRequest(f"{name} is a document, not a message body. Use --json to export it.")
    out = operator.out
    details, values, body = parts_of(original)
    diff, document = original.get("diff", ()), original.get("document")
    save(save_body, body)
    _print(out, action)
    out.table(("", ""), labelled(details) + [(f"property {each}", str(value)) for each, value in values.items()])
    if "body" in original:
        _excerpt(out, body.decode(errors="backslashreplace"), "--save-body FILE saves the whole body")
    else:
        _excerpt(out, json.dumps(document, indent=2, ensure_ascii=False), "--json prints the whole document")
    if diff:
        _excerpt(out, "\n".join(map(escaped, diff)), "--json prints the whole diff")
    operator.finish({"action": action, "original": original}, gaps)


def _print(out: Output, action: Action) -> None:
    out.line(f"{action.at:%Y-%m-%d %H:%M:%S} UTC  {action.action[:1].upper()}{action.action[1:]} {action.full_name}")
    details = {"message id": action.message_id} | (
        {"partition": listed(action.partitions)} if action.partitions else {}
    )
    details |= {"operator": action.who, "reason": action.why, "outcome": action.outcome}
    for name, value in (*details.items(), *action.parameters.items()):
        label = f"  {name.replace('_', ' ')}: "
        text = escaped(value if isinstance(value, str) else json.dumps(value, ensure_ascii=False))
        for line in textwrap.wrap(
            text, _WIDTH, initial_indent=label, subsequent_indent="    ", break_long_words=False, break_on_hyphens=False
        ):
            out.line(line)
    out.line()


def _excerpt(out: Output, text: str, advice: str) -> None:
    out.line()
    out.text(text[:_MAX_SHOWN])
    if len(text) > _MAX_SHOWN:
        out.line(f"({len(text) - _MAX_SHOWN:,} more characters. {advice}.)")
