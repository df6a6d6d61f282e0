"""Describes the command line in Markdown, from the help texts of its commands."""

import inspect
import re
from collections.abc import Iterator

import click

from .markdown import blocks, code_list, link, table

_LITERAL = re.compile(r"`[^`]*`|((?<![\w-])--\w[\w-]*|[\w:/]*(?:<\w+>/?)+)")
"""Matches code, or captures an option's name or a `<placeholder>` that is not yet marked as code."""


class CommandLine:
    """The methods that the template calls."""

    def __init__(self, group: click.Group, program: str) -> None:
        self._root = click.Context(group, info_name=program)
        self._common = _options(self._root)

    def common_options(self) -> str:
        return table(("Option", "Meaning"), self._common)

    def summary(self) -> str:
        group = self._root.command
        assert isinstance(group, click.Group)  # noqa: S101 - narrows the type
        rows = [(link(name), each.short_help or "") for name, each in group.commands.items() if not each.hidden]
        return table(("Command", "Purpose"), rows)

    def commands(self) -> str:
        sections: list[str] = []
        first_with: dict[tuple[click.Command, ...], str] = {}
        for context in _subcommands(self._root):
            name = context.info_name or ""
            children = list(_subcommands(context))
            first = first_with.setdefault(tuple(each.command for each in children), name)
            if not children:
                options = table(("Option", "Meaning"), self._own_options(context))
                usage = "" if _usage(context) == name else f"Usage: `{_usage(context)}`"
                sections += [f"## `{name}`", _purpose(context), usage, options]
            elif first == name:
                sections += [f"## `{name}`", _prose(context.command.help or ""), self._subcommand_table(children)]
            else:
                same = f"It has the same subcommands and options as {link(first)}."
                sections += [f"## `{name}`", f"{_purpose(context)} {same}"]
        return blocks(*sections)

    def _subcommand_table(self, children: list[click.Context]) -> str:
        """An option that an earlier subcommand also has is only named."""
        rows: list[tuple[str, str, str]] = []
        described: set[tuple[str, str]] = set()
        for context in children:
            options = self._own_options(context)
            repeated = [re.split(r"[ `]", label)[1] for label, meaning in options if (label, meaning) in described]
            also = f" Options as above: {code_list(repeated)}." if repeated else ""
            rows.append((f"`{_usage(context)}`", "", _purpose(context) + also))
            rows += [("", label, meaning) for label, meaning in options if (label, meaning) not in described]
            described.update(options)
        return table(("Subcommand", "Option", "Meaning"), rows)

    def _own_options(self, context: click.Context) -> list[tuple[str, str]]:
        return [each for each in _options(context) if each not in self._common]


def _usage(context: click.Context) -> str:
    arguments = [each for each in context.command.collect_usage_pieces(context) if each != "[OPTIONS]"]
    return " ".join([context.info_name or "", *arguments])


def _purpose(context: click.Context) -> str:
    """Return the first paragraph of a command's help text."""
    return _prose(context.command.help or "").partition("\n\n")[0]


def _subcommands(context: click.Context) -> Iterator[click.Context]:
    if isinstance(parent := context.command, click.Group):
        for name in parent.commands:
            _, command, _ = parent.resolve_command(context, [name])
            if command and not command.hidden:
                yield click.Context(command, context, name)


def _options(context: click.Context) -> list[tuple[str, str]]:
    rows = []
    for option in context.command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(context)):
            label, notes = record[0].replace("INTEGER RANGE", "N"), [_prose(option.help or "")]
            if isinstance(option.type, click.Choice):
                label = f"{label.split()[0]} CHOICE"
                notes.append(f"One of {code_list(option.type.choices)}.")
            if default := option.get_help_extra(context).get("default"):
                notes.append(f"Default: `{default}`.")
            if isinstance(kind := option.type, click.IntRange) and kind.max is not None:
                notes.append(f"From {kind.min or 0} to {kind.max:,}.")
            notes += ["Required."] * option.required + ["Can be repeated."] * option.multiple
            rows.append((f"`{label}`", " ".join(notes)))
    return rows


def _prose(text: str) -> str:
    return _LITERAL.sub(lambda found: f"`{found[1]}`" if found[1] else found[0], inspect.cleandoc(text))
