"""Repair blocked sessions, and compare the result with the order of sending. Each seed is one incident."""

import sys

from ..generated.search import Search
from .scenario import draw
from .world import World

SEARCH = Search("tests.simulation.sessions", draw, World)

if __name__ == "__main__":
    sys.exit(SEARCH.main(__doc__))
