"""The `effects` command."""

import click

from ..operations import effects
from .operating import Operator, change_options, operator_command
from .pending import change_command, list_command, report

command = click.Group(
    "effects",
    [
        list_command("effects", "No external calls need attention."),
        change_command("lift", effects.lift, "allowed to run again"),
        change_command("close", effects.close, "closed"),
    ],
    help="External calls that are in doubt, or that no commit accounts for.",
)


@command.command("resolve")
@click.argument("name")
@click.argument("effect")
@click.option("--done", metavar="RESULT", help="The call happened. RESULT is JSON in the shape that `list` shows.")
@click.option("--not-done", is_flag=True, help="The call did not happen, and may be made again.")
@click.option("--correct", is_flag=True, help="Change an earlier resolution. Possible until the message commits.")
@change_options
@operator_command
async def _resolve(
    operator: Operator,
    name: str,
    effect: str,
    done: str | None,
    not_done: bool,
    correct: bool,
    dry_run: bool,
    why: str | None,
) -> None:
    """Record the outcome of a call, as the provider reports it."""
    if not_done == (done is not None):
        raise click.UsageError("Pass either --done RESULT or --not-done.")
    result = None if done is None else effects.parse_result(done)
    audit = await operator.begin_change(why, dry_run=dry_run)
    item = await effects.resolve(operator.services, name, audit, effect=effect, result=result, correct=correct)
    report(operator, item, f"resolved as {'done' if result else 'not done'}", dry_run=dry_run)
