"""What an HTTP client is told: each way a request can end, and its answer, in one table.

The classes of statuses are promises. 4xx: this request has changed nothing. 503: send it again, under the same key.
500: nobody can say what became of it. Problems are told as RFC 9457 has it ("Problem Details for HTTP APIs").
"""

import asyncio
import json
import logging
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from enum import Enum
from math import ceil
from typing import Any

import azure.functions as func

from ..idempotency import Json, Reason, Rejection, TransientFailure

ANSWER_SECONDS = 25.0
"""Within so long every request is answered. Event Grid waits 30 seconds (Microsoft Learn, "Event Grid message delivery
and retry"), and so do many clients; what was begun by then is found by the next request."""
PROBLEM_TYPE = "urn:problem-type:idempotency:"
"""What problem types begin with. They are names to compare, and lead nowhere."""
_logger = logging.getLogger(__name__)


class Problem(Enum):
    """Why a request was not granted: name, status, title, and seconds until another try may help."""

    KEY_UNUSABLE = "key-unusable", 400, "The request needs one Idempotency-Key of 1 to 255 visible characters.", None
    MALFORMED = "malformed", 400, "The body is not what is read here.", None
    NOT_FOUND = "not-found", 404, "There is no such thing.", None
    BUSY = "busy", 409, "A request with this key is being worked on.", 1
    ALREADY_EXISTS = "already-exists", 409, "It is there already, and another request made it.", None
    BLOCKED = "blocked", 409, "A request before this one was refused, and this one builds on it.", None
    SUPERSEDED = "superseded", 409, "A later request has overtaken this one.", None
    CHANGED = "changed", 412, "It is not, or no longer, as the request's condition says.", None
    TOO_LARGE = "too-large", 413, "The request is larger than what is taken here.", None
    KEY_REUSED = "key-reused", 422, "This key came before, with another request.", None
    IDENTITY_MISMATCH = "identity-mismatch", 422, "The request speaks of two different things.", None
    REFUSED = "refused", 422, "The request is understood and refused.", None
    CONDITION_MISSING = (
        "condition-missing",
        428,
        "It is there: say with If-Match which version is to be replaced.",
        None,
    )
    FAILED = "failed", 500, "Something went wrong here.", None
    UNCERTAIN = "uncertain", 500, "The outcome of an external call is unknown. Do not retry with a new key.", None
    UNACCOUNTED = "unaccounted", 500, "The request failed after an external call. Do not retry with a new key.", None
    UNAVAILABLE = "unavailable", 503, "Not possible now. Send the same request again.", 5

    def __init__(self, slug: str, status: int, title: str, retry_after: int | None) -> None:
        self.type = PROBLEM_TYPE + slug
        self.status = status
        self.title = title
        self.retry_after = retry_after


OF_REASON: Mapping[Reason, Problem] = {
    Reason.NO_STABLE_KEY: Problem.KEY_UNUSABLE,
    Reason.MALFORMED: Problem.MALFORMED,
    Reason.IDENTITY_MISMATCH: Problem.IDENTITY_MISMATCH,
    Reason.FINGERPRINT_MISMATCH: Problem.KEY_REUSED,
    Reason.ALREADY_EXISTS: Problem.ALREADY_EXISTS,
    Reason.TOO_LARGE: Problem.TOO_LARGE,
    Reason.REFUSED: Problem.REFUSED,
    Reason.FAILED: Problem.FAILED,
    Reason.UNCERTAIN: Problem.UNCERTAIN,
    Reason.UNACCOUNTED: Problem.UNACCOUNTED,
    Reason.BLOCKED: Problem.BLOCKED,
}


@dataclass(frozen=True, slots=True)
class Answer:
    """What a client gets for a request that was granted."""

    status: int
    """2xx."""
    body: Json
    """Sent as JSON with its members in alphabetical order. Amounts are text: a database may spell numbers anew."""
    headers: Mapping[str, str] = field(default_factory=dict)
    """Beside the content type."""


type Respond = Callable[[Json], Answer]
"""Makes the answer from what the handler returned and from nothing else: each repetition is answered alike."""


def created(location: str) -> Respond:
    """201 with the result as body. `location`: of what was created, relative to the request's own address, with members
    of the result in braces, such as `orders/{orderId}`."""

    def respond(result: Json) -> Answer:
        members = result if isinstance(result, dict) else {}
        return Answer(201, result, {"Location": location.format_map(members)})

    return respond


def granted(answer: Answer, **more: str) -> func.HttpResponse:
    """The response to a request that was granted; `more`: headers, with underscores for hyphens."""
    headers = {**answer.headers, **{name.replace("_", "-"): value for name, value in more.items()}}
    body = json.dumps(answer.body, sort_keys=True)
    return func.HttpResponse(body, status_code=answer.status, headers=headers, mimetype="application/json")


def refused(problem: Problem, detail: str | None = None, *, retry_after: float | None = None) -> func.HttpResponse:
    """The response to one that was not. `detail`: for a person; never told of what went wrong on our side.
    `retry_after`: seconds, where somebody said more than the table."""
    told = {"type": problem.type, "title": problem.title, "status": problem.status}
    if detail and problem.status < 500:
        told["detail"] = detail
    headers = {}
    if problem.retry_after:
        headers["Retry-After"] = str(max(problem.retry_after, ceil(retry_after or 0)))
    return func.HttpResponse(
        json.dumps(told), status_code=problem.status, headers=headers, mimetype="application/problem+json"
    )


async def answered(answering: Coroutine[Any, Any, func.HttpResponse]) -> func.HttpResponse:
    """A response in any case, and in time. What is raised becomes the problem that it is."""
    deadline = asyncio.timeout(ANSWER_SECONDS)
    try:
        async with deadline:
            return await answering
    except Rejection as rejection:
        return refused(OF_REASON[rejection.reason], rejection.description)
    except TransientFailure as failure:
        return refused(Problem.UNAVAILABLE, retry_after=failure.retry_after)
    except Exception:
        if deadline.expired():
            return refused(Problem.UNAVAILABLE)
        _logger.exception("A request ended in a programming error.")  # in full, as the host logs what is raised
        return refused(Problem.FAILED)
