"""The earlier name of `once.poison_queues`, until its last import has been updated."""

import sys

from .once import poison_queues
from .once.poison_queues import *  # noqa: F403

sys.modules[__name__] = poison_queues
