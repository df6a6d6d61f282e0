"""The `status` command shows everything that needs an operator's attention, and what to do about it."""

import click

from ..operations.errors import Gaps
from ..operations.status import status
from ..operations.text import age, public_fields
from .invocation import ExitCode
from .operating import Operator, operator_command


@click.command("status")
@operator_command
async def command(operator: Operator) -> ExitCode:
    """Show everything that needs attention, with the next step. Exit code 1 if there is anything.

    Work from the top. In a suggested command, replace the words in capitals.
    """
    operator.show_target()
    gaps, out, groups = Gaps(), operator.out, []
    for group in await status(operator.services, gaps):
        out.line()
        out.line(f"{group.owner}: {group.count:,} × {group.reason} ({group.command}, oldest {age(group.since)})")
        out.line(f"  {group.description}")
        groups.append(public_fields(group) | {"next_step": operator.show_step(group.next_step)})
    if not groups and not gaps.errors:
        out.line("Nothing needs attention.")
    operator.finish({"groups": groups}, gaps)
    return ExitCode.ATTENTION if groups else ExitCode.OK
