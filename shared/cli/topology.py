"""The `topology` command adds the Azure resources that the code declares to topology.json."""

import click

from ..operations.topology_file import FILE_NAME, plan_update
from .invocation import ExitCode, Invocation, common_options


@click.command("topology")
@click.option("--check", is_flag=True, help="Write nothing, and exit with 1 if the file is out of date.")
@common_options
@click.pass_obj
def command(invocation: Invocation, check: bool) -> ExitCode:
    """Add the app's Azure resources and Cosmos DB index paths to topology.json, which the Bicep templates read.

    Values that are already in the file are kept, and no resource is removed.
    """
    output = invocation.output
    update = plan_update(invocation.load_app(), invocation.folder)
    if not update.changes:
        output.line(f"{FILE_NAME} is up to date.")
    elif check:
        output.line(f"{FILE_NAME} is out of date. Run `{invocation.command_line(['topology'])}` to:")
    else:
        update.write()
        output.line(f"Updated {FILE_NAME}. Run `azd provision` to apply these changes in Azure:")
    for change in update.changes:
        output.line(f"  {change}")
    if update.undeclared:
        output.line(f"Not declared by the app, but provisioned until you remove them: {', '.join(update.undeclared)}")
    written = bool(update.changes) and not check
    output.json({"file": update.path, "changes": update.changes, "written": written, "undeclared": update.undeclared})
    return ExitCode.ATTENTION if check and update.changes else ExitCode.OK
