"""Describes the commands, their subcommands and their options, from the texts of `--help`."""

import inspect
from collections.abc import Iterable, Iterator
from typing import cast

import click

from shared.cli.group import COMMANDS, group
from shared.cli.terminal.operating import change_options

from .markdown import blocks, code_list, fill, table

type _Row = tuple[str, str]


class Cli:
    def __init__(self) -> None:
        context = click.Context(group)
        self._commands = {name: cast(click.Command, group.resolve_command(context, [name])[1]) for name in COMMANDS}

        change = change_options(click.Command("change"))
        self._shared = _options(group) | _options(change)
        del self._shared["--version"]

    def summary(self) -> str:
        return table(("Command", "Purpose"), [(f"[`{name}`](#{name})", text) for name, text in COMMANDS.items()])

    def shared_options(self) -> str:
        return _option_table(self._shared.values())

    def commands(self) -> str:
        return blocks(*self._sections())

    def _sections(self) -> Iterator[str]:
        first_with: dict[tuple[click.Command, ...], str] = {}
        for name, command in self._commands.items():
            yield f"### `{name}`"
            if not isinstance(command, click.Group):
                yield self._describe(name, command)
                continue

            yield _purpose(command)
            first = first_with.setdefault(tuple(command.commands.values()), name)
            if first != name:
                yield f"It has the subcommands and options of [`{first}`](#{first}): {code_list(command.commands)}."
                continue

            for subname, subcommand in command.commands.items():
                yield f"#### `{name} {subname}`"
                yield self._describe(f"{name} {subname}", subcommand)

    def _describe(self, name: str, command: click.Command) -> str:
        usage = " ".join([name, *command.collect_usage_pieces(click.Context(command))])
        options = _options(command)
        shared = [option for option, row in options.items() if self._shared.get(option) == row]
        return blocks(
            f"```text\nidempotent-consumers {usage}\n```",
            _purpose(command),
            _option_table(row for option, row in options.items() if option not in shared),
            f"[Shared options](#shared-options): {code_list(shared)}",
        )


def _purpose(command: click.Command) -> str:
    """Return the first paragraph of the command's help."""
    return fill(inspect.cleandoc(command.help or "").partition("\n\n")[0])


def _options(command: click.Command) -> dict[str, _Row]:
    """Map each option that `--help` lists to its syntax and its meaning."""
    context = click.Context(command)
    rows = {}
    for parameter in command.params:
        if isinstance(parameter, click.Option) and (record := parameter.get_help_record(context)):
            syntax, text = record
            meaning, _, default_and_range = text.partition("  [")
            rows[parameter.opts[0]] = f"`{syntax}`", f"{meaning} `[{default_and_range}`" if default_and_range else text
    return rows


def _option_table(rows: Iterable[_Row]) -> str:
    return table(("Option", "Meaning"), rows)
