"""The earlier name of `once.release`, until its last import has been updated."""

import sys

from .once import release
from .once.release import *  # noqa: F403

sys.modules[__name__] = release
