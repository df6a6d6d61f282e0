"""The `doctor` command checks the app's configuration and its connections to Azure."""

import click

from .terminal.invocation import ExitCode
from .terminal.operating import Operator, operator_command


@click.command("doctor")
@operator_command
async def command(operator: Operator) -> ExitCode:
    """Check configuration and connectivity. Exit code 1 if a check fails."""
    from ..operations.doctor import run_checks
    from ..operations.doctor.checks import Verdict

    operator.services.target.require_unambiguous()  # The checks write test documents.
    operator.show_target()
    findings = await run_checks(
        operator.services,
        lambda finding: operator.out.paragraph(str(finding)[:5], str(finding)[5:]),
        operator.invocation.folder,
    )
    operator.finish({"checks": findings})
    return ExitCode.ATTENTION if any(each.verdict is Verdict.FAILED for each in findings) else ExitCode.OK
