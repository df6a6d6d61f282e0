"""Describes the command line in Markdown, from the help texts of its commands."""

import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from .markdown import blocks, code_list, fill, link, table

_LITERAL = re.compile(r"`[^`]*`|((?<![\w-])--\w[\w-]*|[\w:/]*(?:<\w+>/?)+)")
"""Matches code, or captures an option's name or a `<placeholder>` that is not yet marked as code."""


class CommandLine:
    """The methods that the template calls."""

    def __init__(self, group: click.Group, program: str) -> None:
        self._root = click.Context(group, info_name=program)
        self._common = _options(self._root)

    def introduction(self) -> str:
        return _prose(self._root.command.help or "")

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
            name, children = context.info_name or "", list(_subcommands(context))
            first = first_with.setdefault(tuple(each.command for each in children), name)
            described: set[tuple[str, str]] = set()
            sections.append(self._section(context, described))
            if children and first != name:
                sections.append(f"It has the same subcommands and options as {link(first)}.")
            else:
                sections += [self._section(each, described) for each in children]
        return blocks(*sections)

    def _section(self, context: click.Context, described: set[tuple[str, str]]) -> str:
        """Describe one command. Options that are in `described` are only named, and the others are added to it."""
        path = context.command_path.split()
        options = [each for each in _options(context) if each not in self._common]
        new = [each for each in options if each not in described]
        repeated = [re.split(r"[ `]", label)[1] for label, meaning in options if (label, meaning) in described]
        described.update(new)
        pieces = [each for each in context.command.collect_usage_pieces(context) if options or each != "[OPTIONS]"]
        return blocks(
            f"{'#' * len(path)} `{' '.join(path[1:])}`",
            "" if isinstance(context.command, click.Group) else f"```text\n{' '.join(path + pieces)}\n```",
            _prose(context.command.help or ""),
            table(("Option", "Meaning"), new),
            fill(f"{'Other options' if new else 'Options'}, as above: {code_list(repeated)}.") if repeated else "",
        )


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
    """Convert a help text. A paragraph that Click does not rewrap has an introducing line, and then literal lines."""
    paragraphs = []
    for paragraph in inspect.cleandoc(text).split("\n\n"):
        literal = ""
        if paragraph.startswith("\b\n"):
            paragraph, _, lines = paragraph.removeprefix("\b\n").partition("\n")
            literal = f"```text\n{textwrap.dedent(lines)}\n```"
        paragraphs += [_LITERAL.sub(lambda found: f"`{found[1]}`" if found[1] else found[0], paragraph), literal]
    return blocks(*paragraphs)
