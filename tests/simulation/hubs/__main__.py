"""Check a hub's order while the app's functions fail. Each seed is one scenario."""

import sys

from ..generated.search import Search
from .scenario import draw
from .world import World

SEARCH = Search("tests.simulation.hubs", draw, World)

if __name__ == "__main__":
    sys.exit(SEARCH.main(__doc__))
