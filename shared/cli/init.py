"""The `init` command creates a new project, or adds the missing files to an existing one."""

from dataclasses import replace
from pathlib import Path

import click

from ..operations.errors import InvalidRequest
from ..operations.scaffold import APP_FILE, manual_steps, package_source, project_files, write_missing
from ..operations.text import shell_words
from ..operations.topology_file import FILE_NAME, plan_update
from .invocation import Invocation, common_options


@click.command("init")
@click.argument("folder", default=".", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--source",
    metavar="WHEEL|URL",
    help="Where requirements.txt gets this package. Default: where it was installed from.",
)
@common_options
@click.pass_obj
def command(invocation: Invocation, folder: Path, source: str | None) -> None:
    """Create a deployable project in FOLDER, by default the current one.

    In an existing project it adds the missing files, overwrites nothing, and lists the edits that your files need.
    """
    source = package_source(source)
    files = project_files(folder, source)
    created = write_missing(folder, files)
    steps = list(manual_steps(folder, files))
    try:
        app = replace(invocation, app_option=invocation.app_option or str(folder / APP_FILE)).load_app()
        update = plan_update(app, folder)
    except InvalidRequest as error:
        created += write_missing(folder, {FILE_NAME: "{}\n"})
        steps.append(f"{error} Then run `{invocation.program} topology`.")
    else:
        created += write_missing(folder, {FILE_NAME: update.text})
        if update.changes and FILE_NAME not in created:
            steps.append(f"{FILE_NAME} is out of date. Run `{invocation.program} topology`.")

    output = invocation.output
    output.json({"folder": folder.resolve(), "source": source, "created": created, "manual_steps": steps})
    shown = sorted({"".join(name.partition("/")[:2]) for name in created})
    output.line(f"Created in {folder.resolve()}: {', '.join(shown)}" if created else "No file is missing.")
    if "requirements.txt" in created and source.startswith("file:"):
        output.line(f"The requirements point to {source}. Other machines need a URL that they can reach.")
    if steps:
        output.text("\nYour existing files were not changed. Left to do:")
    for step in steps:
        output.line(f"  {step}")
    if APP_FILE in created:
        output.text("\nNext:")
        if folder.resolve() != Path.cwd():
            output.line(f"  {shell_words(['cd', str(folder)])}")
        output.text(f"  pytest\n  {invocation.program} dev")
