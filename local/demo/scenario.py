"""The base class of the modules in `scenarios/`."""

from abc import ABC, abstractmethod

from local.stack.launcher import ROOT, WITHOUT_CERTIFICATES

from .context import BareContext, Context
from .evidence import Evidence
from .report import Report

STANDALONE_SETTINGS = {"PYTHONPATH": str(ROOT), **WITHOUT_CERTIFICATES}
"""For the apps of the `Standalone` scenarios, which call only local services."""


class Scenario(ABC):
    """One kind of traffic. The constructor plans it from the seed, `run` sends it, and `check` compares the results."""

    name: str
    ledger_key: str | None
    """Its section of ledger.json, or None for the top level."""
    description: str
    """The plan in one sentence, for `--verbose`."""
    enabled = True
    """False if the parameters leave nothing to send. The scenario is then checked, but neither run nor shown."""
    kills = 0
    """How often `run` joins a kill."""
    messages = 0
    """How many messages or events it sends to the sample's brokers, for the status line."""

    @abstractmethod
    async def run(self, context: Context) -> None:
        """Send everything, concurrently with the other scenarios. Raises `Stalled`, or a client's error."""

    @abstractmethod
    def check(self, evidence: Evidence) -> Report:
        """Compare the results with the plan. This is called only after a run that finished."""


class Standalone(Scenario):
    """A scenario that has its own app and stack. It begins at once, and does not wait for the sample's stack."""

    @abstractmethod
    async def run(self, context: BareContext) -> None:
        """Start the stack, send everything, and keep what `check` needs."""
