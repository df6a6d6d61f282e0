"""HTTP on both ends of the flow: a request becomes a delivery, and its outcome becomes the answer.

A client that got no answer sends its request again under the same `Idempotency-Key` and gets the answer that it would
have got (IETF draft "The Idempotency-Key HTTP Header Field", 07).
"""

import hashlib
import inspect
import json
import re
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import assert_never
from urllib.parse import urlsplit

import azure.functions as func

from ..idempotency import Busy, Delivery, Duplicate, IdempotentConsumer, Outcome, Processed, Rejected, Stale
from .http_answers import Problem, ProblemError, Respond, answered, granted, refused, rejected
from .http_requests import body_of, declared_headers, headers_of, properties_of, query_of
from .observation import Observe, unobserved

PATIENCE = 5.0
"""Seconds for which something transient is waited out: throttling passes by then, and a client is still there."""
LONGEST_KEY = 255
"""Characters, as of others that take such keys (Stripe, "Idempotent requests")."""
_KEY = re.compile(r'"(?P<quoted>(?:[!#-\[\]-~]|\\["\\])+)"|(?P<bare>[!#-+\--~]+)')
"""A string of a structured field (RFC 9651, section 3.3.3) of visible characters, or the same without quotes, as most
clients send it; there without commas, which is how a proxy joins two headers."""


@dataclass(frozen=True, slots=True)
class HttpConsumer[M]:
    """A consumer and the route on which its requests come."""

    route: str
    """As the trigger declares it."""
    consumer: IdempotentConsumer[M]
    """What happens to the requests."""
    respond: Respond
    """Builds the response from the handler's result."""
    observe: Observe = unobserved
    """Sees every request."""
    caller: Callable[[func.HttpRequest], str | Awaitable[str | None] | None] | None = None
    """Names the client, within which keys are unique; no name gives 401. Only a digest is stored. See `caller_of`."""
    headers: Collection[str] = ()
    """The headers to pass on in `Delivery.headers`."""
    credential_parameters: Collection[str] = ()
    """Query parameters that hold credentials, besides the well-known ones."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "headers", declared_headers(self.headers, self.consumer))


async def consume[M](exposed: HttpConsumer[M], request: func.HttpRequest) -> func.HttpResponse:
    """Process a request. Every failure becomes a problem response: see `http_answers`."""
    return await answered(_consume(exposed, request))


async def _consume[M](exposed: HttpConsumer[M], request: func.HttpRequest) -> func.HttpResponse:
    body_of(request)
    came = delivery(
        request,
        exposed.route,
        caller=await _declared_caller(exposed.caller(request)) if exposed.caller else None,
        headers=exposed.headers,
        credential_parameters=exposed.credential_parameters,
    )
    with exposed.observe(exposed.consumer.name, exposed.route, (came,)):
        return response_to(await exposed.consumer.consume(came, patience=PATIENCE), exposed.respond)


def response_to(outcome: Outcome, respond: Respond) -> func.HttpResponse:
    """What a client is told of a request that ended so."""
    match outcome:
        case Processed(result=result):
            return granted(respond(result))
        case Duplicate(result=result):
            return granted(respond(result), Idempotent_Replayed="true")
        case Stale(description=description):
            return refused(Problem.SUPERSEDED, description)
        case Busy(description=description):
            return refused(Problem.BUSY, description)
        case Rejected(reason=reason, description=description):
            return rejected(reason, description)
        case _:
            assert_never(outcome)


def delivery(
    request: func.HttpRequest,
    route: str,
    *,
    caller: str | None = None,
    headers: Collection[str] = (),
    credential_parameters: Collection[str] = (),
) -> Delivery:
    """A request as a delivery: its key is unique among the requests of one caller to one route.

    Method, path and query count in its fingerprint. Its properties are the route's parameters and the client's trace.
    """
    came = Delivery(
        source=f"http/{route}/{caller or caller_of(request)}",
        message_id=key_in(request.headers.get("idempotency-key")),
        body=request.get_body(),
        content_type=request.headers.get("content-type"),
        correlation_id=request.headers.get("x-correlation-id"),
        meaning=(request.method, urlsplit(request.url).path),
        properties=MappingProxyType(properties_of(request)),
        headers=headers_of(request, headers),
        query=query_of(request, credential_parameters),
    )
    if not came.query:
        return came
    return replace(came, meaning=(*came.meaning, json.dumps(came.query)), legacy=((came,),))  # 69464a0 ignored it


def key_in(header: str | None) -> str | None:
    """The key that an `Idempotency-Key` header gives, with or without its quotes; None for none, several, or one that
    cannot be used."""
    match = _KEY.fullmatch((header or "").strip())
    if match is None:
        return None
    key = match["bare"] or re.sub(r"\\(.)", r"\1", match["quoted"])
    return key if len(key) <= LONGEST_KEY else None


def caller_of(request: func.HttpRequest) -> str:
    """Who sends it: two callers with one key never meet.

    The principal that App Service authentication has found out, else the function key, as a digest. Microsoft's worker
    does not tell the key's name, so a client that is given a new key is a new caller. Where that authentication is off,
    a client that makes up a principal meets those who make up the same, and nobody else.
    """
    if principal := request.headers.get("x-ms-client-principal-id"):
        return f"principal:{principal}"
    # The host looks at both in this order (Functions host, `AuthenticationLevelHandler`).
    if key := request.headers.get("x-functions-key") or request.params.get("code"):
        return f"key:{_digest(key)}"
    return "anonymous"


async def _declared_caller(found: str | Awaitable[str | None] | None) -> str:
    name = await found if inspect.isawaitable(found) else found
    if not name:
        raise ProblemError(Problem.UNAUTHORIZED)
    return f"caller:{_digest(name)}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:32]
