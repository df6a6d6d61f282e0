"""Suggests what an operator should do about a failed message, based on why it failed.

The message is either in a dead-letter queue or "parked", which means that the app saved it in Table storage.
"""

from .suggestion import next_step, next_steps
from .table import REMEDIES

__all__ = ["REMEDIES", "next_step", "next_steps"]
