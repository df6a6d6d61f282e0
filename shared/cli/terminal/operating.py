"""Provides the decorator, options and helpers for all commands that connect to Azure services.

The Azure SDKs are slow to import. They are imported when a command runs, because its help does not need them.
"""

import asyncio
import functools
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from importlib import import_module
from typing import TYPE_CHECKING, Any

import click

from ...operations.environment.app_code import AppCode
from ...operations.errors import Gaps, InvalidRequest, NotSignedIn, ServiceUnavailable
from ...operations.risks import OPTION, RiskKind, Risks
from .confirmation import confirmed, is_interactive
from .invocation import ExitCode, Invocation, common_options, exported
from .output import Output

if TYPE_CHECKING:
    from ...operations.audit.trail import Audit, Outcomes, Subject
    from ...operations.environment.dotenv_values import BeforeImport
    from ...operations.environment.services import Services
    from ...operations.next_steps import Step

TIME_WITH_ZONE = click.DateTime(["%Y-%m-%dT%H:%M:%S.%f%z", "%Y-%m-%dT%H:%M:%S%z"])
_DEFAULT_LIMIT = 50

_OPERATOR_FIELDS = "operator fields"

type Show = Callable[[], Awaitable[None]]
"""Prints what a command is about to change. It is called only before a question, and changes nothing."""

# Silence these loggers. Commands print each failure themselves, and Python would otherwise print its log record too.
for _name in ("azure", "idempotency"):
    logging.getLogger(_name).addHandler(logging.NullHandler())


@dataclass(frozen=True, slots=True)
class Operator:
    """Gives a command its common options, its Azure clients and its output. `operator_command` passes it in."""

    invocation: Invocation
    services: "Services"
    out: Output
    risks: Risks = field(default_factory=Risks)
    dry_run: bool = False
    why: str | None = None
    """The options of `change_options`."""

    def show_target(self) -> None:
        self.out.line(f"Target: {self.services.target}")

    async def begin_change(self, show: Show) -> "Audit | None":
        """Print which environment will be changed. Unless this is a dry run, confirm it and start the audit trail."""
        self.show_target()
        audit = await self._begin_audit(self.why, dry_run=self.dry_run)
        if audit:
            await self._confirm(show)
        return audit

    @asynccontextmanager
    async def recording(
        self, action: str, subject: "Subject", parameters: Mapping[str, Any], why: str | None
    ) -> AsyncIterator["Outcomes"]:
        """Confirm and audit a change whose reason is optional. A local change is audited only if it has one."""
        from ...operations.audit.trail import NO_REASON, Outcomes

        self.services.target.require_unambiguous()
        await self._confirm(show=None)
        async with AsyncExitStack() as recorded:
            outcomes = Outcomes()
            try:
                if why is not None or self.services.target.is_deployed:
                    audit = await self._begin_audit(NO_REASON if why is None else why)
                    assert audit  # noqa: S101 - only a dry run has none
                    outcomes = await recorded.enter_async_context(audit.recording(action, [subject], parameters))
            except (InvalidRequest, ServiceUnavailable) as error:
                raise type(error)(f"Nothing was changed, because it cannot be audited. {error}") from error
            yield outcomes

    async def _begin_audit(self, why: str | None, *, dry_run: bool = False) -> "Audit | None":
        from ...operations.audit.trail import Audit

        audit = await Audit.begin(self.services, why, dry_run=dry_run)
        if audit:
            audit.accepted = self.risks.accepted
            audit.warn = self.out.warn
        return audit

    async def _confirm(self, show: Show | None) -> None:
        """Raise `InvalidRequest` if the target is deployed, and the operator has neither named nor confirmed it."""
        target = self.services.target
        if not target.is_deployed or target.is_named:
            return

        locally = f"To work locally, start `{self.invocation.program} dev`."
        if not is_interactive(self.out):
            if target.is_named_by_variable:
                return
            raise InvalidRequest(
                f"Nothing was changed, because the target is deployed, and nobody can be asked: {target}. {locally} "
                f"To change that target, {target.how_to_name}."
            )

        if show:
            await show()
        command = " ".join(click.get_current_context().command_path.removeprefix(self.invocation.program).split())
        if not confirmed(self.out, f"`{command}` changes a deployed environment: {target}. Continue?"):
            raise InvalidRequest(
                f"Nothing was changed. {locally} To change {target.name} without this question, {target.how_to_name}."
            )

    def show_step(self, step: "Step", label: str = "Next") -> dict[str, Any]:
        """Print what the operator should do next and the command for it. Return the same advice for --json."""
        self.out.paragraph(f"  {label}: ", step.text)
        for command in filter(None, (step.preparation, step.command)):
            self.out.line(f"    {self.invocation.command_line(command.arguments)}")
        if step.otherwise:
            self.show_step(step.otherwise, "Or")
        return self.step_for_json(step)

    def step_for_json(self, step: "Step") -> dict[str, Any]:
        command = self.invocation.command_line(step.arguments)
        fields: dict[str, Any] = {"advice": step.text, "command": command, "arguments": step.arguments}
        if step.preparation:
            fields["preparation"] = self.invocation.command_line(step.preparation.arguments)
        if step.otherwise:
            fields["otherwise"] = self.step_for_json(step.otherwise)
        return fields

    def finish(self, result: Mapping[str, Any], gaps: Gaps | None = None) -> None:
        """Print `result` if --json is set, and report any reasons why the result is incomplete.

        `gaps` holds those reasons, as notes and errors. The first error is raised, and everything else is printed.
        """
        gaps = gaps or Gaps()
        AppCode.current().report(gaps)

        for warning in gaps.warnings:
            self.out.warn(warning, in_text=True)

        errors = {"error": " ".join(map(str, gaps.errors))} if gaps.errors else {}
        notes = [*gaps.warnings, *gaps.notes]
        self.out.json({"target": str(self.services.target), **result, "notes": notes, **errors})

        sign_in_errors = [str(error) for error in gaps.errors if isinstance(error, NotSignedIn)]
        for note in gaps.notes:
            if not any(error in note for error in sign_in_errors):
                self.out.paragraph("Note: ", note)
        for error in gaps.errors[1:]:
            self.out.note(f"Error: {error}")
        if gaps.errors:
            raise gaps.errors[0]


def operator_command(body: Callable[..., Awaitable[ExitCode | None]]) -> Callable[..., ExitCode | None]:
    """Turn `async def body(operator, **options)` into a click callback that loads the app and closes its clients."""

    async def run(
        invocation: Invocation, app: object, before_import: "BeforeImport | None", options: Mapping[str, Any]
    ) -> ExitCode | None:
        from ...app import DeclarationError
        from ...app.wiring.running_app import share
        from ...operations.environment.services import Services

        try:
            services = Services.of(app, invocation.target, invocation.folder)
        except (DeclarationError, TypeError) as error:
            raise InvalidRequest(f"Cannot use the app: {error}") from error
        services.before_import = before_import
        AppCode.begin()
        share(services.runtime)  # Commands run the app's validators and key functions, which can read settings.
        try:
            with exported({}, hidden=services.unknown_settings):  # The operator's shell may have its own values.
                fields = click.get_current_context().meta.get(_OPERATOR_FIELDS, {})
                return await body(Operator(invocation, services, invocation.output, **fields), **options)
        finally:
            await services.close()

    @common_options
    @click.pass_obj
    @functools.wraps(body)
    def callback(invocation: Invocation, /, **options: Any) -> ExitCode | None:
        # Import the SDKs before the app does, so that a missing extra is not reported as a fault of the app.
        import_module("...operations.environment.services", __package__)
        from ...operations.environment.dotenv_values import BeforeImport

        target = invocation.target
        if target.conflicts:
            invocation.output.note(
                f"Note: Using {target.name}, although these environment variables point to other accounts or "
                f"namespaces: {', '.join(target.conflicts)}. To use them instead, pass --from-env."
            )
        with invocation.exported_settings():
            before_import = BeforeImport.of(target, invocation.folder)
            app = invocation.load_app(diverts_output=True)
            return asyncio.run(run(invocation, app, before_import, options))

    return callback


def _to_operator(context: click.Context, parameter: click.Parameter, value: object) -> None:
    """Put an option's value into the field of `Operator` that has its name."""
    context.meta.setdefault(_OPERATOR_FIELDS, {})[parameter.name] = value


def _accept_risks(context: click.Context, parameter: click.Parameter, kinds: Sequence[str]) -> None:
    _to_operator(context, parameter, Risks(frozenset(map(RiskKind, kinds))))


risk_option = click.option(
    OPTION,
    "risks",
    type=click.Choice([kind.value for kind in RiskKind]),
    multiple=True,
    metavar="KIND",
    expose_value=False,
    callback=_accept_risks,
    help="Also change the items that have this kind of risk. A command names the kind when it skips one.",
)
"""Adds --accept-risk. The command finds the accepted kinds in `Operator.risks`."""


def change_options[F: Callable[..., Any]](command: F) -> F:
    """Add --dry-run, --why and --accept-risk. The command finds their values in its `Operator`."""
    option = functools.partial(click.option, expose_value=False, callback=_to_operator)
    dry_run = option("--dry-run", is_flag=True, help="Validate and show what would happen.")
    why = option("--why", metavar="REASON", help="Recorded in the audit trail. Required, except for a dry run.")
    return dry_run(why(risk_option(command)))


why_option = click.option("--why", metavar="REASON", help="Recorded in the audit trail.")
limit_option = click.option("--limit", type=click.IntRange(0), help="Items to show. Default: 50, or all with --json.")


def limited[T](operator: Operator, items: Sequence[T], limit: int | None, gaps: Gaps) -> Sequence[T]:
    """Return the items that --limit allows. If some are left out, add a note to `gaps` that tells the user."""
    shown = items[: _DEFAULT_LIMIT if limit is None and not operator.out.as_json else limit]
    if len(shown) < len(items):
        gaps.note(f"Showing {len(shown):,} of {len(items):,}. --limit {len(items)} shows all.")
    return shown
