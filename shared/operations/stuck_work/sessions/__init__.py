"""Finds and repairs the Service Bus sessions that a failed message has blocked.

`blocked` reads and changes their lists, and `advice` has the steps. `repair` follows a session until it is open, and
`letters` sends the copies for it.
"""

from .blocked import BLOCKED, blocks, find, unblock, without_recorded_gaps
from .model import BlockedSession

__all__ = ["BLOCKED", "BlockedSession", "blocks", "find", "unblock", "without_recorded_gaps"]
