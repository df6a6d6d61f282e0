"""Check that versions drop no message without a reason. Each seed is one scenario."""

import sys

from ..generated.search import Search
from .scenario import draw
from .world import World

SEARCH = Search("tests.simulation.versions", draw, World)

if __name__ == "__main__":
    sys.exit(SEARCH.main(__doc__))
