"""The `audit` command shows the changes that operators have made, and the messages that they edited or discarded."""

import json
from pathlib import Path

import click

from ..operations.audit import Action, find_actions, find_original
from ..operations.errors import Gaps, InvalidRequest
from ..operations.text import labelled, moment
from .failed_messages import save, save_body_option
from .operating import Operator, limit_option, limited, operator_command

command = click.Group("audit", help="Changes that operators have made.")
_COLUMNS = ("time (UTC)", "operator", "action", "name", "message id", "outcome", "reason", "parameters")


@command.command("list")
@click.argument("id", required=False)
@limit_option
@operator_command
async def _list(operator: Operator, id: str | None, limit: int | None) -> None:
    """List operators' actions, newest first.

    ID filters the list. It is a value from the "name" column, a message id or a partition key value.
    """
    gaps, actions = Gaps(), await find_actions(operator.services, {id} if id else None)
    shown = limited(operator, actions[::-1], limit, gaps)
    operator.out.table(_COLUMNS, map(_row, shown))
    operator.finish({"count": len(actions), "actions": shown}, gaps)


@command.command("show")
@click.argument("name")
@save_body_option
@operator_command
async def _show(operator: Operator, name: str, save_body: Path | None) -> None:
    """Show the original of an edited or discarded message. It may contain personal data."""
    action, original = await find_original(operator.services, name)
    if save_body and "body" not in original:
        raise InvalidRequest(f"{name} is a document, not a message body. Use --json to export it.")
    details = dict(original)
    body, diff = details.pop("body", b""), details.pop("diff", ())
    save(save_body, body)
    operator.out.table(_COLUMNS, [_row(action)])
    operator.out.line()
    operator.out.table(("", ""), labelled(details))
    operator.out.text(body.decode(errors="backslashreplace"))
    for line in diff:
        operator.out.line(line)
    operator.finish({"action": action, "original": original})


def _row(each: Action) -> tuple[str, ...]:
    parameters = json.dumps(each.parameters, ensure_ascii=False) if each.parameters else ""
    return moment(each.at), each.who, each.action, each.subject, each.message_id, each.outcome, each.why, parameters
