"""Search for a lost or reordered outbox message. Each seed is one scenario under one schedule."""

import sys

from ..generated.search import Search
from .world import draw, world_for

SEARCH = Search("tests.simulation.relay", draw, world_for)

if __name__ == "__main__":
    sys.exit(SEARCH.main(__doc__))
