"""Generates the API, command and telemetry references in docs/reference/: `python -m docs.site.reference`.

Each template in this folder gives a page's order and introductions. The rest comes from docstrings, help texts
and the telemetry that the library emits.
"""

import re
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from shared.cli.group import COMMANDS

from .api import Api
from .markdown import code_list, table
from .telemetry import Emitted

ROOT = Path(__file__).resolve().parents[3]
COMMAND = "python -m docs.site.reference"


def pages() -> dict[Path, str]:
    """Return the text that each generated page should have."""
    loader = FileSystemLoader(Path(__file__).parent)
    templates = Environment(loader=loader, undefined=StrictUndefined)  # noqa: S701 - the output is Markdown
    templates.filters["code"] = code_list
    api = Api(ROOT)
    emitted = Emitted()
    commands = table(("Command", "Purpose"), [(f"`{name}`", summary) for name, summary in COMMANDS.items()])
    texts = {}
    for template in sorted(Path(__file__).parent.glob("*.jinja")):
        source = template.relative_to(ROOT).as_posix()
        text = templates.get_template(template.name).render(api=api, commands=commands, emitted=emitted)
        text = f"<!-- Do not edit. `{COMMAND}` writes this page from the code and {source}. -->\n\n{text}"
        texts[ROOT / "docs/reference" / template.stem] = re.sub(r"\n{3,}", "\n\n", text).rstrip() + "\n"
    return texts
