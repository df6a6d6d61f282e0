"""Checks the syntax of URLs and connection strings, so that a bad setting is reported before the first request."""

import base64
import re
from collections.abc import Mapping
from ipaddress import ip_address
from urllib.parse import urlsplit

from azure.core.utils import parse_connection_string

_LABEL = re.compile(r"[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9])?", re.IGNORECASE)
"""One label of a host name, the text between two dots (RFC 1123, section 2.1; RFC 1035, section 2.3.4).

It may also contain underscores, as the names of Docker containers do.
"""
_MAX_HOST_LENGTH = 253
"""The maximum length of a host name, in characters.

RFC 1035, section 2.3.4, allows 255 bytes, but two of those are a length prefix and a terminator.
"""
_SCHEMES = frozenset({"https", "http"})


def is_url(text: str) -> bool:
    """Return whether `text` is an HTTP(S) URL with a valid host name or IP address, and an optional port and path.

    User info, a query and a fragment are not allowed: credentials do not belong in an endpoint, and clients append
    paths to it.
    """
    if not is_clean(text) or set(text) & set("@?#\\"):
        return False
    try:
        parts = urlsplit(text)
        usable_port = parts.port is None or parts.port > 0
        return parts.scheme in _SCHEMES and usable_port and _is_host(parts.hostname or "")
    except ValueError:  # unmatched brackets, a port out of range, or a host that IDNA cannot encode
        return False


def parts_of(text: str, *, keep_case: bool = False) -> Mapping[str, str]:
    """Return the `name=value` pairs of a connection string, by their names in lower case unless `keep_case` is set.

    The result is empty if the text contains white space, a name or value is empty, or a name is repeated.
    """
    try:
        return parse_connection_string(text, case_sensitive_keys=keep_case) if is_clean(text) else {}
    except ValueError:
        return {}


def is_base64(text: str) -> bool:
    """Return whether `text` is valid, non-empty base64, the format of Azure account keys."""
    try:
        return bool(base64.b64decode(text, validate=True))
    except ValueError:
        return False


def is_clean(text: str) -> bool:
    """Return whether `text` has no white space or control characters. In a setting, they are usually paste errors."""
    return text.isprintable() and not any(map(str.isspace, text))


def _is_host(name: str) -> bool:
    """Check a host name or IPv6 address. Some invalid input raises `ValueError` instead of returning False."""
    if ":" in name:
        return bool(ip_address(name))
    encoded = name.encode("idna").decode()  # the ASCII form that is sent to DNS
    return len(encoded) <= _MAX_HOST_LENGTH and all(map(_LABEL.fullmatch, encoded.split(".")))
