"""Tests how Cosmos DB errors become the library's exceptions, for errors that the local database cannot produce."""

from typing import Any

import pytest
from azure.core.exceptions import ClientAuthenticationError, DecodeError, ServiceRequestError
from azure.cosmos.exceptions import CosmosBatchOperationError, CosmosClientTimeoutError

from shared.idempotency import Doubtful, TransientFailure
from shared.stores.cosmos_errors import commit_failure, is_absence, read_failure


def batch_error(status: int, **operation: Any) -> CosmosBatchOperationError:
    return CosmosBatchOperationError(
        error_index=0, headers={}, status_code=status, message="", operation_responses=[operation]
    )


def authentication_error(status: int) -> ClientAuthenticationError:
    error = ClientAuthenticationError("no token")
    error.status_code = status
    return error


def test_a_batch_in_which_every_operation_returns_424_is_transient() -> None:
    """424 means "failed dependency". The SDK reports no status for such a batch, and nothing was written."""
    assert type(commit_failure(batch_error(0, statusCode=424), sent=True)) is TransientFailure


def test_the_retry_delay_is_read_from_the_failed_operation() -> None:
    """In a batch response, the delay is a field of the operation's result instead of a header."""
    failure = commit_failure(batch_error(429, statusCode=429, retryAfterMilliseconds=250), sent=True)
    assert isinstance(failure, TransientFailure)
    assert failure.retry_after == 0.25


def test_a_success_that_cannot_be_read_is_doubtful() -> None:
    """The commit probably succeeded, but its response is unreadable, so the outcome is unknown (`Doubtful`)."""
    broken = DecodeError("not JSON")
    broken.status_code = 200
    assert type(commit_failure(broken, sent=True)) is Doubtful


@pytest.mark.parametrize("error", [ServiceRequestError("x"), CosmosClientTimeoutError(), TimeoutError()])
def test_a_commit_without_a_response_is_doubtful_only_if_it_was_sent(error: Exception) -> None:
    """A commit that was sent but got no response may have succeeded (`Doubtful`).

    The exception's class does not show whether it was sent: the SDK can report a missing response as a failure to send.
    """
    assert type(commit_failure(error, sent=True)) is Doubtful
    assert type(commit_failure(error, sent=False)) is TransientFailure
    assert type(read_failure(error)) is TransientFailure


@pytest.mark.parametrize("status", [400, 401])
def test_a_failure_to_get_a_token_is_transient(status: int) -> None:
    """Any Entra ID error is treated as transient, so that messages are retried while an operator fixes the cause."""
    assert type(commit_failure(authentication_error(status), sent=False)) is TransientFailure
    assert type(read_failure(authentication_error(status))) is TransientFailure
    assert not is_absence(authentication_error(404))
