"""Identifies the deployment to which a published message belongs, because several can share a container."""

from dataclasses import dataclass

from ..storage.store import Body

OWNER = "outboxOwner"
"""The field of an outbox document that holds its `Owner`."""


@dataclass(frozen=True, slots=True)
class Owner:
    """A deployment, and where it sends the messages for one destination. An unknown value is empty."""

    deployment: str
    """`<site>/<slot>`."""
    target: str
    """`<host>/<entity>`."""
    leases: str
    """The deployment's lease container."""

    @classmethod
    def of(cls, document: Body) -> "Owner | None":
        """Return the owner that an outbox document records, if any."""
        match document.get(OWNER):
            case {"deployment": str(deployment), "target": str(target), "leases": str(leases)}:
                return cls(deployment, target, leases)
        return None

    def is_foreign_to(self, relay: "Owner") -> bool:
        """Both values must differ, so that neither renaming an app nor correcting a setting strands a message."""
        return self.deployment != relay.deployment and self.target != relay.target
