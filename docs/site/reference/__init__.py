"""Generates the API, command and telemetry references in docs/reference/: `python -m docs.site.reference`.

Each template in this folder gives a page's order and introductions. The rest comes from docstrings, help texts,
the Bicep templates and the telemetry that the library emits.
"""

import re
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from .alerts import alerts_in
from .api import Api
from .cli import Cli
from .markdown import code_list
from .telemetry import Emitted

ROOT = Path(__file__).resolve().parents[3]
COMMAND = "python -m docs.site.reference"


def pages() -> dict[Path, str]:
    """Return the text that each generated page should have."""
    loader = FileSystemLoader(Path(__file__).parent)
    templates = Environment(loader=loader, undefined=StrictUndefined)  # noqa: S701 - the output is Markdown
    templates.filters["code"] = code_list
    sources = {
        "api": Api(ROOT),
        "cli": Cli(),
        "emitted": Emitted(),
        "metric_alerts": alerts_in(ROOT / "infra/modules/alerts.bicep"),
        "log_alerts": alerts_in(ROOT / "infra/modules/log-alerts.bicep"),
    }
    texts = {}
    for template in sorted(Path(__file__).parent.glob("*.jinja")):
        source = template.relative_to(ROOT).as_posix()
        text = templates.get_template(template.name).render(sources)
        text = f"<!-- Do not edit. `{COMMAND}` writes this page from the code and {source}. -->\n\n{text}"
        texts[ROOT / "docs/reference" / template.stem] = re.sub(r"\n{3,}", "\n\n", text).rstrip() + "\n"
    return texts
