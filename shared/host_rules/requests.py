"""How the Functions host passes a request's URL, headers and query string to a function."""

import re
from collections.abc import Iterable
from urllib.parse import quote, unquote

_ENCODED_SLASH = re.compile("%(2F)", re.IGNORECASE)
_BARE_PERCENT_SIGN = re.compile("%(?![0-9A-F]{2})", re.IGNORECASE)


def path_in_url(sent: str) -> str:
    """Return the path in `request.url`. The host decodes it, except for %2F, and encodes what a path cannot hold."""
    decoded = unquote(_ENCODED_SLASH.sub(r"%25\1", sent), errors="surrogateescape")
    return quote(_BARE_PERCENT_SIGN.sub("%25", decoded), safe="%/!$&'()*+,;=:@", errors="surrogateescape")


def joined(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Join the values of a repeated name with commas. Names are compared without regard to case."""
    spellings: dict[str, str] = {}
    values: dict[str, list[str]] = {}
    for name, text in pairs:
        first_spelling = spellings.setdefault(name.lower(), name)
        values.setdefault(first_spelling, []).append(text)
    return {name: ",".join(filter(None, texts)) for name, texts in values.items()}


def query_of(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the content of `request.params`, which has no empty value."""
    return {name: text for name, text in joined(pairs).items() if text}
