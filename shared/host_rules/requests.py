"""How the Functions host passes a request's headers and query string to a function."""

from collections.abc import Iterable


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
