"""The part of a consumer's declaration that retries need."""

from collections.abc import Callable
from typing import Protocol

from ..clock import Clock
from ..hooks import Hook
from ..storage.store import Store
from .policy import Holding


class RetryConfig(Protocol):
    """`IdempotentConsumer` and `LatestStateConsumer` both implement this."""

    @property
    def name(self) -> str: ...
    @property
    def store(self) -> Store: ...
    @property
    def holding(self) -> Holding: ...
    @property
    def stream(self) -> bool: ...
    @property
    def clock(self) -> Clock: ...
    @property
    def hook(self) -> Hook: ...
    @property
    def random(self) -> Callable[[], float]: ...
