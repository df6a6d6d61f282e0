"""Run generated handlers under faults. Each seed is one scenario under one schedule."""

import sys

from .programs import draw
from .search import Search
from .world import World

SEARCH = Search("tests.simulation.generated", draw, World)

if __name__ == "__main__":
    sys.exit(SEARCH.main(__doc__))
