"""The `completion` command prints a tab completion script for bash, zsh or fish."""

import click
from click.shell_completion import BashComplete, FishComplete, ZshComplete

from .terminal.invocation import Invocation, common_options

_SHELLS = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}


@click.command("completion")
@click.argument("shell", type=click.Choice(list(_SHELLS)))
@common_options
@click.pass_obj
def command(invocation: Invocation, shell: str) -> None:
    """Print the shell completion script.

    \b
    For example, add this line to ~/.bashrc:
      eval "$(idempotent-consumers completion bash)"
    """
    root = click.get_current_context().find_root().command
    script = _SHELLS[shell](root, {}, "idempotent-consumers", "_IDEMPOTENT_CONSUMERS_COMPLETE").source()
    invocation.output.text(script)
    invocation.output.json({"script": script})
