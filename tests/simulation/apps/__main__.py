"""Check that the handlers of one consumer do not disturb each other. Each seed is one app with its messages."""

import sys

from ..generated.search import Search
from .scenario import draw
from .world import World

SEARCH = Search("tests.simulation.apps", draw, World)

if __name__ == "__main__":
    sys.exit(SEARCH.main(__doc__))
