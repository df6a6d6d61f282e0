"""What an answer of Cosmos DB means, or the lack of one. The only place that knows status codes.

Codes and classes decide, never the text of a message (Microsoft Learn, "HTTP status codes for Azure Cosmos DB" and
"Transactional batch operations"). Three questions, in this order: did a whole request fail or one operation in it; was
anything written; can time heal it.
"""

from collections.abc import Mapping
from typing import Any

from azure.core.exceptions import ClientAuthenticationError, HttpResponseError
from azure.cosmos.exceptions import CosmosBatchOperationError, CosmosResourceNotFoundError

from ..idempotency import CommitConflict, Conflict, Doubtful, PreconditionFailed, TooLarge, TransientFailure
from ..idempotency.partition_key import PartitionKey
from .cosmos_session import SESSION_TOKEN
from .errors import PartitionFull

_RETRY_AFTER = "x-ms-retry-after-ms"
_RETRY_AFTER_OF_OPERATION = "retryAfterMilliseconds"
_MILLISECONDS = 1000.0

_UNAUTHORISED, _TOO_LARGE = 401, 413
_NOT_EXECUTED = frozenset({401, 403, 404, 429, 449})
"""Turned away at the door, and let in later: throttled (429), another write of the same documents in flight (449), a
replica behind the session token (404/1002); or a person mends it while the messages wait: a key rolled, a role not yet
assigned, a firewall, a full partition, a container not yet made."""
_UNSETTLED = frozenset({408, 410})
"""Request timeout; gone, the partition was moving. Like a server error: executed or not, nobody can say."""
_FIRST_ERROR, _FIRST_SERVER_ERROR = 400, 500


def is_absence(error: Exception) -> bool:
    """Whether a read was answered with "no such document".

    A missing container (1003), a replica that lags behind the session token (1002) and an identity endpoint that is not
    there are 404 as well; only the database's bare one says that the document is not there.
    """
    return isinstance(error, CosmosResourceNotFoundError) and not error.sub_status


def read_failure(error: Exception) -> TransientFailure | None:
    """What a failed read means; None where a programmer must look at the error itself."""
    if _is_final(status_of(error)):
        return None
    return TransientFailure(f"A Cosmos DB read failed: {_told(error)}", retry_after=_retry_after(error))


def commit_failure(error: Exception, *, sent: bool) -> CommitConflict | TooLarge | TransientFailure | None:
    """What a failed commit means; None where a programmer must look at the error itself.

    `sent`: whether the commit left this process at all.
    """
    if isinstance(error, CosmosBatchOperationError):
        return _operation_failure(error)
    status = status_of(error)
    if status == _TOO_LARGE:
        return TooLarge("The commit exceeds the 2 MB limit of Cosmos DB. Write fewer or smaller documents.")
    if _is_final(status):
        return None
    if sent and status not in _NOT_EXECUTED:
        return Doubtful(f"The result of a Cosmos DB commit is unknown: {_told(error)}", retry_after=_retry_after(error))
    return TransientFailure(f"A Cosmos DB commit was not executed: {_told(error)}", retry_after=_retry_after(error))


def partition_failure(error: Exception, container: str, key: PartitionKey, partition: str) -> Exception | None:
    """The failure of a commit that was refused because of its partition; otherwise None."""
    match status_of(error), _sub_status(error):
        case 403, 1014:
            return PartitionFull(
                f"Logical partition {partition[:100]!r} of container {container} is full (20 GB, status 403/1014)."
                " Archive and delete some of its documents, or move to a container with a finer partition key."
            )
        case 400, 1001:
            return ValueError(
                f"Container {container} is not partitioned by {key} (status 400/1001). Correct `partition_property`."
            )
    return None


def status_of(error: Exception) -> int:
    """The status code that decided: of the operation that failed, else of the whole request; 0 for no answer.

    Whoever gets no token is not let in: that the identity provider may call it a 400 changes nothing.
    """
    if isinstance(error, ClientAuthenticationError):
        return _UNAUTHORISED
    return error.status_code or 0 if isinstance(error, HttpResponseError) else 0


def _operation_failure(error: CosmosBatchOperationError) -> CommitConflict | TooLarge | TransientFailure | None:
    """One operation was refused, and with it the batch: whatever the code, nothing was written."""
    index: int = error.error_index
    match status_of(error):
        case 409:
            bookmark = error.headers.get(SESSION_TOKEN)
            return Conflict(f"Operation {index} failed: the document already exists.", index=index, bookmark=bookmark)
        case 412 | 404:
            bookmark = error.headers.get(SESSION_TOKEN)
            return PreconditionFailed(
                f"Operation {index} failed: the document was changed or deleted.", index=index, bookmark=bookmark
            )
        case 413:
            return TooLarge(f"Operation {index} exceeds the 2 MB limit of Cosmos DB. Write a smaller document.")
        case status if _is_final(status):
            return None
    return TransientFailure(f"Operation {index} of a commit failed: {_told(error)}", retry_after=_retry_after(error))


def _is_final(status: int) -> bool:
    """Whether the database refused for good. No answer is not final, nor is a broken answer to a success."""
    if status in _NOT_EXECUTED or status in _UNSETTLED:
        return False
    return _FIRST_ERROR <= status < _FIRST_SERVER_ERROR


def _sub_status(error: Exception) -> int:
    if isinstance(error, CosmosBatchOperationError):
        return int(error.operation_responses[error.error_index].get("subStatusCode", 0))
    return getattr(error, "sub_status", None) or 0


def _retry_after(error: Exception) -> float | None:
    """Seconds that the database asked us to wait: said for one operation, or for the whole request."""
    if isinstance(error, CosmosBatchOperationError):
        operation: Mapping[str, Any] = error.operation_responses[error.error_index]
        if milliseconds := operation.get(_RETRY_AFTER_OF_OPERATION):
            return float(milliseconds) / _MILLISECONDS
    headers: Mapping[str, str] = getattr(error, "headers", None) or {}
    milliseconds = headers.get(_RETRY_AFTER)
    return float(milliseconds) / _MILLISECONDS if milliseconds else None


def _told(error: Exception) -> str:
    """For a person. A message of the database may quote a document, so its codes must do."""
    status = status_of(error)
    if status:
        return f"status {status}/{_sub_status(error)}."
    return f"no response ({type(error).__name__}). Check the connection setting and network access."
