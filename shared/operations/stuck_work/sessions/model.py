"""Describes a blocked session to the commands."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from ....idempotency.database.store import Body
from ....idempotency.ordering.backlog import AWAITED, Address
from ....idempotency.ordering.missing import Entry
from ...pending import Pending
from ...shown import version_of


@dataclass(frozen=True, slots=True, kw_only=True)
class BlockedSession(Pending):
    """One list of awaited messages. `stored` is the partition's document, through which the list was found."""

    address: Address = field(repr=False)
    exact_name: str = field(repr=False)
    """The name of exactly this list. Its `name` may be its partition's, which also selects later blocked sessions."""
    document: Body = field(repr=False)
    """The document at `address`, which holds only the first entries of a long list."""
    entries: Sequence[Entry] = field(repr=False)
    """All awaited messages, in order."""

    @property
    def first(self) -> Entry:
        return self.entries[0]

    @property
    def place(self) -> str:
        return version_of(self.owner, self.partition, self.address.session_id)

    @property
    def version(self) -> str:
        """A producer that keeps sending adds to the list, so only the message that blocks the session counts."""
        return version_of(self.first)

    @property
    def full_name(self) -> str:
        return self.exact_name

    @property
    def search_terms(self) -> set[str]:
        return {self.partition, self.address.session_id or self.partition}

    @property
    def audited_document(self) -> Body:
        return {**self.document, AWAITED: list(self.entries)}
