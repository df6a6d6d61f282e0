"""Tells a copy of a `once` call from another call with the same id, by where each of them came from.

An origin is no part of the key or the fingerprint. Each of its values is compared only if both the call and the key
have it, so a retry still gets its response after an upgrade, or after `caller=` has been added or removed.
"""

from collections.abc import Mapping

from ..errors import FingerprintMismatch

type Origin = Mapping[str, str]

CALLER = "caller"
PATH = "path"
QUERY = "query"
FORM = "form"
APP = "app"
SOURCE = "source"
_MISMATCHES = {
    CALLER: "Another caller has made a request with this id. Include the caller in identity=.",
    PATH: "An earlier request used this id with another method or path.",
    QUERY: "An earlier request used this id with another query string.",
    FORM: "An earlier request used this id with another form.",
}
_OTHER_APP = (
    "The function app {app} has used this id under the same name, for a message from {source}. "
    "If that work is not this function's, give one of the two functions another name in @app.once."
)


def require_same_origin(origin: Origin, recorded: Origin) -> None:
    """Raise `FingerprintMismatch` if a call with this origin cannot be a copy of the recorded one."""
    differing = {name for name, value in origin.items() if recorded.get(name, value) != value}

    for name, description in _MISMATCHES.items():
        if name in differing:
            raise FingerprintMismatch(description)

    # One difference is not enough, so that neither a new app nor a renamed queue parks its copies.
    if differing >= {APP, SOURCE}:
        raise FingerprintMismatch(_OTHER_APP.format_map(recorded))
