"""Tracks Cosmos DB session tokens, so that a process's reads see its own commits.

The SDK's own tracking is not enough, because it ignores the token in the response to a transactional batch.
"""

from collections.abc import Mapping

SESSION_TOKEN = "x-ms-session-token"  # noqa: S105 - this is the name of a header, not a secret
_READ_SESSION_NOT_AVAILABLE = (404, "1002")
_MAX_RANGES = 200
"""The most partition key ranges to keep session tokens for. That many tokens make a header of about 4 KB."""

type _Tokens = dict[str, tuple[list[int], str]]
"""Maps a partition key range id to ([version, log sequence number], session token).

The two numbers are compared to tell which of two tokens is newer.
"""


class Session:
    """Keeps the newest session token seen for each partition key range of one container."""

    def __init__(self) -> None:
        self._tokens: _Tokens = {}

    def observe(self, status: int, headers: Mapping[str, str]) -> None:
        """Record the session token in a Cosmos DB response."""
        if (status, headers.get("x-ms-substatus")) == _READ_SESSION_NOT_AVAILABLE:
            # The saved tokens are ahead of every replica, for example after the database was restored from a backup.
            # Keeping them would make every read fail.
            self._tokens.clear()
        else:
            _merge(self._tokens, headers.get(SESSION_TOKEN))

    def token(self, bookmark: str | None = None) -> str | None:
        """Return a session token that combines the newest tokens seen so far with `bookmark`, another session token."""
        tokens = dict(self._tokens)
        _merge(tokens, bookmark)
        return ",".join([token for _, token in tokens.values()]) or None


def _merge(tokens: _Tokens, compound: str | None) -> None:
    for token in compound.split(",") if compound else ():
        range_id = token.partition(":")[0]
        progress, known = _progress(token), tokens.pop(range_id, None)
        tokens[range_id] = known if known and known[0] > progress else (progress, token)
        if len(tokens) > _MAX_RANGES:
            del tokens[next(iter(tokens))]


def _progress(token: str) -> list[int]:
    """Parse the version and log sequence number from a token of the form `range:version#lsn#region=lsn`."""
    return [int(part) for part in token.partition(":")[2].split("#")[:2] if part.removeprefix("-").isdecimal()]
