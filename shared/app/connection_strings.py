"""URLs and connection strings as their services take them, told from those that would fail at the first request."""

import base64
import re
from collections.abc import Mapping
from ipaddress import ip_address
from urllib.parse import urlsplit

_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", re.IGNORECASE)
"""A label of a host's name (RFC 1123, section 2.1; RFC 1035, section 2.3.4)."""
_LONGEST_HOST = 253
"""Characters of a host's name (RFC 1035, section 2.3.4: 255 octets with what frames it)."""
_SCHEMES = frozenset({"https", "http"})


def is_url(text: str) -> bool:
    """Whether a client can go there: http(s), a host that has an address or may have one, a port, perhaps a path.

    No user and no query: keys are told apart from addresses, and an endpoint is where paths begin.
    """
    if not is_clean(text) or set(text) & set("@?#\\"):
        return False
    try:
        parts = urlsplit(text)
        usable_port = parts.port is None or parts.port > 0
        return parts.scheme in _SCHEMES and usable_port and _is_host(parts.hostname or "")
    except ValueError:  # brackets that do not match, a port out of range, a host that IDNA cannot write
        return False


def parts_of(text: str) -> Mapping[str, str] | None:
    """The parts of a connection string, `name=value` with semicolons between them and perhaps one at the end.

    None for anything else: white space, a part without name or value, a name that stands there twice in whatever case.
    """
    pairs = [pair.partition("=") for pair in text.removesuffix(";").split(";")]
    if not is_clean(text) or not all(name and value for name, _, value in pairs):
        return None
    if len({name.casefold() for name, _, _ in pairs}) != len(pairs):
        return None
    return {name: value for name, _, value in pairs}


def is_base64(text: str) -> bool:
    """Whether it is a key as Azure writes them."""
    try:
        return bool(base64.b64decode(text, validate=True))
    except ValueError:
        return False


def is_clean(text: str) -> bool:
    """Whether there is neither white space nor a control character: those of a setting came in by mistake."""
    return text.isprintable() and not any(map(str.isspace, text))


def _is_host(name: str) -> bool:
    """Raises `ValueError` for some of what is none."""
    if ":" in name:
        return bool(ip_address(name))
    written = name.encode("idna").decode()  # as it is asked for
    return len(written) <= _LONGEST_HOST and all(map(_LABEL.fullmatch, written.split(".")))
