"""The actions that `effects`, `sessions` and `outbox` share."""

import json

import click

from ..operations.errors import Gaps
from ..operations.pending import Change, Pending, Step
from ..operations.status import PENDING, with_next_steps
from ..operations.text import age, public_fields
from .invocation import ExitCode
from .operating import Operator, change_options, limit_option, limited, operator_command


def list_command(group: str, if_none: str) -> click.Command:
    """The `list` action of a group."""

    @click.command("list")
    @limit_option
    @operator_command
    async def command(operator: Operator, limit: int | None) -> ExitCode:
        """List them, oldest first. Exit code 1 if there are any."""
        gaps, out, listed = Gaps(), operator.out, []
        items = sorted(await PENDING[group](operator.services), key=lambda item: item.since)
        for item in await with_next_steps(operator.services, group, limited(operator, items, limit, gaps), gaps):
            out.line(f"{item.name}: {item.state}, {age(item.since)} old")
            out.line(f"  {subject(item)}: {item.description}")
            for call in item.calls:
                result = f" {json.dumps(call['result'])}" if call["state"] == "done" else ""
                out.line(f"  Effect {call['effect']}: {call['state']}{result}")
            listed.append(public_fields(item) | {"next_step": operator.show_step(item.next_step)})
        if not items:
            out.line(if_none)
        operator.finish({"count": len(items), "items": listed}, gaps)
        return ExitCode.ATTENTION if items else ExitCode.OK

    return command


def change_command(action: str, change: Change, done: str) -> click.Command:
    """Build an action on one item. The docstring of `change` is its help, and `done` is the result that it prints."""

    @click.command(action, help=change.__doc__)
    @click.argument("name")
    @change_options
    @operator_command
    async def command(operator: Operator, name: str, dry_run: bool, why: str | None) -> None:
        audit = await operator.begin_change(why, dry_run=dry_run)
        report(operator, await change(operator.services, name, audit), done, dry_run=dry_run)

    return command


def report(operator: Operator, item: Pending, done: str, *, dry_run: bool) -> None:
    """Print the outcome of a change."""
    operator.out.line(f"{subject(item)}: {'would be ' if dry_run else ''}{done}.")
    if not dry_run:
        operator.show_step(Step("See what is left to do.", ("status",)))
    operator.finish({"dry_run": dry_run, "name": item.name, "message_id": item.message_id, "outcome": done})


def subject(item: Pending) -> str:
    """Name an item's message, owner and partition."""
    return f"Message {item.message_id} ({item.owner}, partition {item.partition})"
