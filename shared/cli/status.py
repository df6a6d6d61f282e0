"""The `status` command shows everything that needs an operator's attention, and what to do about it."""

import click

from ..operations.causes import cause_of
from ..operations.errors import Gaps
from ..operations.status import status
from ..operations.text import age, public_fields
from .invocation import ExitCode
from .operating import Operator, operator_command


@click.command("status")
@operator_command
async def command(operator: Operator) -> ExitCode:
    """Show everything that needs attention, and what to do about it. Exit code 1 if anything is listed.

    Handle the items in the order shown. In a suggested command, words in capitals are placeholders to replace.
    """
    operator.show_target()
    gaps, out, groups = Gaps(), operator.out, []
    for group in await status(operator.services, gaps):
        out.line()
        out.line(f"{group.owner}: {group.count:,} × {group.reason} ({group.command}, oldest {age(group.since)})")
        out.line(f"  {cause_of(group.description)}")
        groups.append(public_fields(group) | {"next_step": operator.show_step(group.next_step)})
    if not groups and not gaps.errors:
        out.line("Nothing needs attention.")
    operator.finish({"groups": groups}, gaps)
    return ExitCode.ATTENTION if groups else ExitCode.OK
