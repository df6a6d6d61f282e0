"""Decides a request that may have been sent before with another function key. See `markers/request_marker.py`."""

from ..config.consumer_config import passed
from ..database.ids import MARKER_PREFIX
from ..database.store import read_latest
from ..errors import Contended, Unaccounted
from ..handlers.pending_message import PendingMessage, Stage
from ..markers.marker import Marker
from ..markers.placement import marker_in
from ..markers.request_marker import RequestMarker
from ..outcome import DuplicateOfOtherCaller
from .marker_check import Finding, MarkerCheck, NoOutcome


async def check_markers[M](markers: MarkerCheck[M], message: PendingMessage) -> Finding:
    """Like `MarkerCheck.check`, but a message that its own marker does not decide is judged by its request marker."""
    request = message.identified.request_marker
    if request is None:
        return await markers.check(message)

    document = await message.config.store.read(message.identified.partition, request.id, bookmark=message.bookmark)
    etag = document.etag if document else None
    if message.stage is Stage.CONFLICTED and etag != request.etag:
        message.stage = Stage.UNCHECKED  # This explains the conflict, so the message's own marker may be absent.

    finding = await markers.check(message)
    if finding is not NoOutcome.NEW:
        return finding

    other_key = request.other_key_in(document)
    other = await _marker_in_the_way(message, request, other_key) if other_key else None
    if other is None:
        request.etag = etag
        return finding

    if message.claim:
        message.claim.withdraw()
    return _outcome(message, other)


async def _marker_in_the_way(message: PendingMessage, request: RequestMarker, key: str) -> Marker | None:
    """Return the other key's marker, unless that key has ended its work on this request without any effect."""
    config = message.config
    marker = marker_in(await read_latest(config.store, message.identified.partition, MARKER_PREFIX + key))
    if marker is None or request.fingerprint not in (marker.fingerprint, marker.selected_fingerprint):
        return None

    has_calls = any(record.must_be_accounted_for for record in marker.effects.values())
    return marker if marker.claim is None or has_calls or marker.claim.is_live(passed(config)) else None


def _outcome(message: PendingMessage, other: Marker) -> DuplicateOfOtherCaller:
    """Raises `Contended` or `Unaccounted` if the other key's request is unfinished."""
    claim = other.claim
    if claim is None or claim.closed:
        return DuplicateOfOtherCaller(None, other.processed_at)
    if claim.is_live(passed(message.config)):
        raise Contended("The same request is in progress under another function key.")

    raise Unaccounted(
        f"The same request was sent with another function key, and has started an external call under the key "
        f"{other.key}. Send it with that function key again, or settle it with `effects list`."
    )
