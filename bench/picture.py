"""Draws the chart in bench/README.md from `cost.json`, in a light and a dark version: `python -m bench.picture`."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import matplotlib as mpl
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from .cost import ROOT, Costs, read
from .measuring import Phase

OURS = "this library"
"""Rows whose name starts with this are highlighted."""
_INCHES = (8.6, 3.2)
"""The figure's size. The width matches that of a README on GitHub."""


@dataclass(frozen=True, slots=True)
class Theme:
    """The output file and colours of one version of the chart. The colours are safe for colour-blind readers."""

    file: Path
    ink: str
    ours: str
    others: str


THEMES = (
    Theme(ROOT / "docs/cost-light.svg", ink="#1f2328", ours="#0072b2", others="#a0a8b0"),
    Theme(ROOT / "docs/cost-dark.svg", ink="#e6edf3", ours="#56b4e9", others="#6b737c"),
)
_STYLE = {
    "svg.fonttype": "none",  # write labels as text, not as paths
    "svg.hashsalt": "names inside the file are the same each time",  # a fixed salt gives reproducible SVG ids
    "font.sans-serif": ["DejaVu Sans", "Segoe UI", "Helvetica", "Arial"],  # matplotlib includes DejaVu Sans
    "font.size": 10.5,
    "axes.titlesize": 10.5,
    "axes.titlelocation": "left",
    "axes.titlepad": 8,
    "xtick.bottom": False,
    "xtick.labelbottom": False,
    "ytick.left": False,
    **dict.fromkeys(("axes.spines.left", "axes.spines.right", "axes.spines.top", "axes.spines.bottom"), False),
}


def draw(costs: Costs, theme: Theme) -> None:
    """Write the chart of the cost of a new message."""
    new = {name: phases[Phase.NEW] for name, phases in costs.items()}
    with mpl.rc_context(_STYLE | dict.fromkeys(("text.color", "ytick.labelcolor"), theme.ink)):
        figure = Figure(figsize=_INCHES)
        requests, time = figure.add_axes((0.31, 0.03, 0.24, 0.85)), figure.add_axes((0.64, 0.03, 0.31, 0.85))
        requests.set_title("New message: database requests")
        _bars(requests, theme, {name: cost.requests for name, cost in new.items()}, "{:.0f}")
        time.set_title("CPU time, one bare batch = 1")
        _bars(time, theme, {name: cost.cpu_ratio for name, cost in new.items()}, "{:.2f}")
        time.axvline(1, color=theme.ink, linewidth=1, linestyle=":")
        time.tick_params(labelleft=False)
        figure.savefig(theme.file, transparent=True, metadata={"Date": None, "Creator": None})


def _bars(axes: Axes, theme: Theme, lengths: Mapping[str, float], form: str) -> None:
    colours = [theme.ours if name.startswith(OURS) else theme.others for name in lengths]
    drawn = axes.barh(list(lengths), list(lengths.values()), color=colours, height=0.62)
    labels = axes.bar_label(drawn, fmt=form, padding=4)
    axes.invert_yaxis()  # put the first row at the top
    for name, bar_label, row_label in zip(lengths, labels, axes.get_yticklabels(), strict=True):
        if name.startswith(OURS):
            bar_label.set_fontweight("bold")
            row_label.set_fontweight("bold")


def draw_all(costs: Costs) -> None:
    for theme in THEMES:
        draw(costs, theme)


if __name__ == "__main__":
    draw_all(read())
