"""Compare concurrent handlers with a sequential model. Each seed is one scenario under one schedule."""

import sys

from ..generated.search import Search
from .programs import draw
from .world import World

SEARCH = Search("tests.simulation.serial", draw, World)

if __name__ == "__main__":
    sys.exit(SEARCH.main(__doc__))
