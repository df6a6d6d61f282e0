"""Pairs an outbox destination with its sender."""

from dataclasses import dataclass

from ..idempotency import Destination
from .sender import Sender


@dataclass(frozen=True, slots=True)
class Outlet:
    destination: Destination
    sender: Sender
