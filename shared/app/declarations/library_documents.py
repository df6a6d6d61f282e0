"""Says which documents and fields the library stores for a consumer."""

from .declarations import ConsumerDeclaration
from .declared_options import DeclaredOptions

ADD_DOCUMENTS = ("publishes", "effects", "versions", "sessions")


def written_fields(options: DeclaredOptions) -> dict[str, set[str]]:
    """Return the top-level document fields that the library writes for each option that is used."""
    outbox = {"unsent", "message", "sequence", "stagedAt", "sentAt", "parked", "refused", "waitsFor"}
    table = [
        ("publishes", options.publishes, outbox),
        ("effects", options.effects, {"claimedUntil"}),
        ("versions", options.versions, {"consumer", "entity", "version", "fingerprint"}),
        ("sessions", options.sessions, {"consumer", "awaited", "passedOver"}),
        ("latest_state", options.latest_state, {"version"}),
        ("entity_id", options.entity_id, {"deleted"}),
    ]
    return {name: fields for name, value, fields in table if value}


def stores_library_documents(declaration: ConsumerDeclaration) -> bool:
    """Return whether the library stores documents of its own, such as markers, in this consumer's container."""
    options = declaration.options
    adds_documents = not written_fields(options).keys().isdisjoint(ADD_DOCUMENTS)
    return not options.latest_state and (not options.entity_id or adds_documents)
