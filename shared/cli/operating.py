"""Provides the decorator, options and helpers for all commands that connect to Azure services."""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import click

from ..app import DeclarationError
from ..operations.audit import Audit
from ..operations.errors import Gaps, InvalidRequest
from ..operations.pending import Step
from ..operations.services import Services
from .invocation import ExitCode, Invocation, common_options
from .output import Output

_DEFAULT_LIMIT = 50

# Silence these loggers. Commands print each failure themselves, and Python would otherwise print its log record too.
for _name in ("azure", "idempotency"):
    logging.getLogger(_name).addHandler(logging.NullHandler())


@dataclass(frozen=True, slots=True)
class Operator:
    """Gives a command its common options, its Azure clients and its output. `operator_command` passes it in."""

    invocation: Invocation
    services: Services
    out: Output

    def show_target(self) -> None:
        self.out.line(f"Target: {self.services.target}")

    async def begin_change(self, why: str | None, *, dry_run: bool) -> Audit | None:
        """Print which environment will be changed, and start the audit trail unless this is a dry run."""
        self.show_target()
        return await Audit.begin(self.services, why, dry_run=dry_run)

    def show_step(self, step: Step, label: str = "Next") -> dict[str, Any]:
        """Print what the operator should do next and the command for it. Return the same advice for --json."""
        command = self.invocation.command_line(step.arguments)
        self.out.line(f"  {label}: {step.advice}")
        self.out.line(f"    {command}")
        otherwise = {"otherwise": self.show_step(step.otherwise, "Or")} if step.otherwise else {}
        return {"advice": step.advice, "command": command, "arguments": step.arguments, **otherwise}

    def finish(self, result: Mapping[str, Any], gaps: Gaps | None = None) -> None:
        """Print `result` if --json is set, and report any reasons why the result is incomplete.

        `gaps` holds those reasons, as notes and errors. The first error is raised, and everything else is printed.
        """
        gaps = gaps or Gaps()
        errors = {"error": " ".join(map(str, gaps.errors))} if gaps.errors else {}
        self.out.json({"target": str(self.services.target), **result, "notes": gaps.notes, **errors})
        for note in gaps.notes:
            self.out.line(f"Note: {note}")
        for error in gaps.errors[1:]:
            self.out.note(f"Error: {error}")
        if gaps.errors:
            raise gaps.errors[0]


def operator_command(body: Callable[..., Awaitable[ExitCode | None]]) -> Callable[..., ExitCode | None]:
    """Turn `async def body(operator, **options)` into a click callback that loads the app and closes its clients."""

    async def run(invocation: Invocation, app: object, options: Mapping[str, Any]) -> ExitCode | None:
        try:
            services = Services.of(app, invocation.target)
        except (DeclarationError, TypeError) as error:
            raise InvalidRequest(f"Cannot use the app: {error}") from error
        try:
            return await body(Operator(invocation, services, invocation.output), **options)
        finally:
            await services.close()

    @common_options
    @click.pass_obj
    @functools.wraps(body)
    def callback(invocation: Invocation, /, **options: Any) -> ExitCode | None:
        with invocation.exported_settings():
            return asyncio.run(run(invocation, invocation.load_app(), options))

    return callback


def change_options[F: Callable[..., Any]](command: F) -> F:
    """Add --dry-run and --why."""
    why = click.option("--why", metavar="REASON", help="Recorded in the audit trail. Required, except for a dry run.")
    return click.option("--dry-run", is_flag=True, help="Validate and show what would happen.")(why(command))


limit_option = click.option("--limit", type=click.IntRange(0), help="Items to show. Default: 50, or all with --json.")


def limited[T](operator: Operator, items: Sequence[T], limit: int | None, gaps: Gaps) -> Sequence[T]:
    """Return the items that --limit allows. If some are left out, add a note to `gaps` that tells the user."""
    shown = items[: _DEFAULT_LIMIT if limit is None and not operator.out.as_json else limit]
    if len(shown) < len(items):
        gaps.note(f"Showing {len(shown):,} of {len(items):,}. --limit {len(items)} shows all.")
    return shown
