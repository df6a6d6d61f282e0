"""Reads a guide as a list of steps, and compares the output that it shows with real output.

| Code block | Step |
|---|---|
| `python` | Append the code to function_app.py. |
| `diff title="NAME"` | Make these changes to that file. A line `...` separates two places. |
| any other language with `title="NAME"` | Save the block as that file. |
| `console` | Run each line that starts with `$ `, and compare its output with the lines below it. |
| `console title="NAME"` | Nothing here. It is a part of the transcript of that example app. |
| `text title="dev"` | Find each line, in this order, in the output of `dev`. |

Other blocks are ignored. In an output, `...` stands for any text, and values that vary between runs are not compared.
"""

import re
from dataclasses import dataclass

APP_FILE = "function_app.py"
_BLOCK = re.compile(r'^```(\w*)(?: title="(.+?)")?\n(.*?)^```$', re.MULTILINE | re.DOTALL)
_COMMAND = re.compile(r"^\$ (.*<<'EOF'\n(?s:.*?)\nEOF|(?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
_VARYING = re.compile(
    r"""[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}                          # a GUID
    | (?:\d{4}-\d\d-\d\d[T ])?\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|\+00:00)?    # a time
    | (?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),\ \d\d\ \w{3}\ \d{4}                   # an HTTP date
    | (?<=127\.0\.0\.1:)\d+ | (?<=localhost:)\d+ | (?<=token=)[\w-]+
    | \b\d+(?:\.\d+)?\ ?(?:s|min)(?:\ \d+\ s)?(?=\ ago|\ =|\)|$)             # an age, or the time that pytest took
    """,
    re.VERBOSE | re.MULTILINE,
)


@dataclass(frozen=True)
class Save:
    name: str
    text: str
    append: bool


@dataclass(frozen=True)
class Edit:
    name: str
    diff: str

    def applied_to(self, text: str) -> str:
        for hunk in self.diff.split("\n...\n"):
            old = "".join(f"{line[1:]}\n" for line in hunk.splitlines() if not line.startswith("+"))
            new = "".join(f"{line[1:]}\n" for line in hunk.splitlines() if not line.startswith("-"))
            assert text.count(old) == 1, f"{self.name} must have these lines once:\n{old}"
            text = text.replace(old, new)
        return text


@dataclass(frozen=True)
class Command:
    line: str
    output: str
    position: int
    """Where the output starts in the page."""


@dataclass(frozen=True)
class DevOutput:
    text: str


def steps_of(page: str) -> list[Save | Edit | Command | DevOutput]:
    steps = []
    for block in _BLOCK.finditer(page):
        language, title, text = block.groups()
        if language == "console" and title:
            continue
        if language == "console":
            assert text.startswith("$ "), f"A console block must start with a command:\n{text}"
            steps += [Command(each[1], each[2], block.start(3) + each.start(2)) for each in _COMMAND.finditer(text)]
        elif title == "dev":
            steps.append(DevOutput(text))
        elif title and language == "diff":
            steps.append(Edit(title, text))
        elif title or language == "python":
            steps.append(Save(title or APP_FILE, text, append=not title))
    return steps


def matches(shown: str, real: str) -> bool:
    return re.fullmatch(_pattern(shown), _comparable(real)) is not None


def contains_lines(shown: str, real: str) -> bool:
    lines = iter(map(_comparable, real.splitlines()))
    return all(any(re.search(_pattern(each), line) for line in lines) for each in shown.splitlines())


def _pattern(shown: str) -> str:
    return ".*".join(re.escape(part.strip()) for part in _comparable(shown).split("..."))


def _comparable(text: str) -> str:
    return " ".join(_VARYING.sub("*", text).split())


def with_outputs(page: str, outputs: dict[Command, str]) -> str:
    for command in sorted(outputs, key=lambda each: -each.position):
        lines = "".join(f"{line.rstrip()}\n" for line in outputs[command].strip("\n").splitlines())
        page = page[: command.position] + lines + page[command.position + len(command.output) :]
    return page
