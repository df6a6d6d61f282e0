"""Identifies the deployment to which a published message belongs, because several can share a container."""

from dataclasses import dataclass

from ..database.store import Body

OWNER = "outboxOwner"
"""The field of an outbox document that holds its `Owner`."""


@dataclass(frozen=True, slots=True)
class Owner:
    """A deployment, and where it sends the messages for one destination. An unknown value is empty."""

    deployment: str
    """`<site>/<slot>`. After a swap, two slots can report the same name."""
    target: str
    """`<host>/<entity>`."""
    leases: str
    """The deployment's lease container, which is a slot setting and so tells such slots apart."""

    @classmethod
    def of(cls, document: Body) -> "Owner | None":
        """Return the owner that an outbox document records, if any."""
        match document.get(OWNER):
            case {"deployment": str(deployment), "target": str(target), "leases": str(leases)}:
                return cls(deployment, target, leases)
        return None

    def is_foreign_to(self, relay: "Owner") -> bool:
        """Return whether both the deployment and the target differ. A lease container counts if both are known.

        One difference is not enough, so that neither renaming an app nor correcting a setting strands a message.
        """
        has_other_leases = bool(self.leases and relay.leases) and self.leases != relay.leases
        is_other_deployment = self.deployment != relay.deployment or has_other_leases
        return is_other_deployment and self.target != relay.target
