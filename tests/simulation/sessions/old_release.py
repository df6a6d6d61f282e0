"""Models 0.11.0, which is today's code, but neither writes nor honours `earlyVersion`."""

from contextvars import ContextVar

from shared.idempotency.ordering import session_gaps, sessions
from shared.idempotency.ordering.early_versions import EARLY_VERSION

IS_0_11 = ContextVar("is 0.11.0", default=False)


def patches_for_0_11():
    """Return the owner, name and replacement of each function that 0.11.0 lacks, or has in another form."""

    def is_outdated(known, entry, current=session_gaps._is_outdated):
        return current({name: known[name] for name in known.keys() - {EARLY_VERSION}}, entry)

    def on_old_instance(owner, name, old):
        current = getattr(owner, name)
        return owner, name, lambda *arguments: (old if IS_0_11.get() else current)(*arguments)

    return [
        on_old_instance(sessions, "waits_for", lambda *_: False),
        on_old_instance(session_gaps, "waits_for", lambda *_: False),
        on_old_instance(session_gaps, "_early_version", lambda _: {}),
        on_old_instance(session_gaps, "_is_outdated", is_outdated),
    ]
