"""Events pushed over HTTP: CloudEvents, Event Grid's own schema, or any body with a declared identity.

Sources: CloudEvents 1.0.2, "HTTP Protocol Binding" (binary, structured, batched) and "HTTP 1.1 Web Hooks" (the
handshake); Microsoft Learn, "Event Grid message delivery and retry". Event Grid never repeats what is answered with
400, 401, 403 or 413, and drops it. So a refused event is parked here and answered as taken, and what time may heal is
answered with 503. A batch is repeated whole: what of it was done is a duplicate then.
"""

import asyncio
import inspect
import json
import logging
import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import assert_never
from urllib.parse import unquote, unquote_to_bytes

import azure.functions as func

from ..idempotency import (
    Busy,
    Delivery,
    Duplicate,
    IdempotentConsumer,
    Outcome,
    Parked,
    Processed,
    Property,
    Rejected,
    Stale,
    TooLarge,
    TransientFailure,
)
from ..idempotency.consumer import message_id
from ..idempotency.identity.fingerprint import INLINE_BYTES
from . import event_grid
from .cloud_events import deliveries_in
from .http_answers import Answer, Problem, ProblemError, answered, granted
from .http_requests import body_of, declared_headers, headers_of, properties_of, query_of
from .observation import Observe, unobserved
from .parking import ParkedEvent, ParkingLot, Position

PATIENCE = 10.0
"""Seconds for which something transient is waited out, of the 30 for which Event Grid waits."""
_ATTRIBUTE = "ce-"
"""What headers begin with that are attributes of a binary event."""
MAX_REQUEST_BYTES = 2 * 1024 * 1024
"""Twice the largest batch of Event Grid. A larger `max_body_bytes` of the consumer raises it."""
_PARKED_AT_ONCE = 32
"""Concurrent writes, so that a full batch of rejected events is parked before the sender times out."""
_QUOTED = re.compile(r'"((?:[^"\\]|\\.)*)"')
_logger = logging.getLogger(__name__)

type Verify = Callable[[func.HttpRequest], bool | Awaitable[bool]]


@dataclass(frozen=True, slots=True)
class WebhookConsumer[M]:
    """A consumer and the route to which others send its events."""

    route: str
    """As the trigger declares it, for `POST` and `OPTIONS`."""
    consumer: IdempotentConsumer[M]
    """What happens to the events."""
    parking: ParkingLot
    """Where those go that can never succeed."""
    allowed_origins: Collection[str]
    """Who may send, by the name that it gives in the handshake; Event Grid's is `eventgrid.azure.net`."""
    observe: Observe = unobserved
    """Sees every request."""
    verify: Verify | None = None
    """Checks the signature. Unless it returns True, the response is 401 and nothing is stored."""
    headers: Collection[str] = ()
    """The headers to pass on in `Delivery.headers`. They are stored with a parked event."""
    credential_parameters: Collection[str] = ()
    """Query parameters that hold credentials, besides the well-known ones."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "headers", declared_headers(self.headers, self.consumer))


async def consume[M](exposed: WebhookConsumer[M], request: func.HttpRequest) -> func.HttpResponse:
    """Respond to a handshake, or process the events: 204 when every event is done or durably parked."""
    if request.method == "OPTIONS":
        return _handshake(exposed.allowed_origins, request.headers)
    return await answered(_consume(exposed, request))


def _handshake(allowed_origins: Collection[str], headers: Mapping[str, str]) -> func.HttpResponse:
    """Who is not allowed learns it from what is not said. Nobody is told to send more slowly."""
    origin = headers.get("webhook-request-origin")
    if origin is None or origin.casefold() not in {allowed.casefold() for allowed in allowed_origins}:
        return func.HttpResponse(status_code=200, headers={"Allow": "POST"})
    said = {"Allow": "POST", "WebHook-Allowed-Origin": origin, "WebHook-Allowed-Rate": "*"}
    return func.HttpResponse(status_code=200, headers=said)


def parked_deliveries[M](exposed: WebhookConsumer[M], parked: Delivery) -> tuple[Delivery, ...]:
    """What to give the consumer to process a parked event again. Its signature was checked before it was parked."""
    return (parked,) if parked.meaning else _events(exposed, parked)  # only an unwrapped event has a meaning


async def _consume[M](exposed: WebhookConsumer[M], request: func.HttpRequest) -> func.HttpResponse:
    consumer = exposed.consumer
    try:
        body = await _verified_body(exposed, request)
        if request.headers.get("aeg-event-type") == "SubscriptionValidation":
            return _validation(exposed.allowed_origins, body)
        came = await asyncio.to_thread(_read, exposed, request) if len(body) > INLINE_BYTES else _read(exposed, request)
    except (ProblemError, TransientFailure) as error:  # the consumer's hook never hears of these
        _logger.warning("Webhook %s refused a request: %s", consumer.name, error)
        raise
    context = [dict(request.route_params), came[0].query, came[0].headers] if came else []
    if came and came[0].message_id is None:  # binary events without a usable id differ only in their attributes
        context.append(_attributes(request))
    discriminator = json.dumps(context, sort_keys=True) if any(context) else ""
    with exposed.observe(consumer.name, exposed.route, came):
        outcomes = await consumer.consume_all(came, patience=PATIENCE)
        parked = [_parked(exposed, *ended, discriminator) for ended in zip(came, outcomes, strict=True)]
        await _park(exposed, [event for event in parked if event])
    return func.HttpResponse(status_code=204)


async def _verified_body[M](exposed: WebhookConsumer[M], request: func.HttpRequest) -> bytes:
    body, limit = body_of(request), max(MAX_REQUEST_BYTES, exposed.consumer.max_body_bytes)
    if len(body) > limit:
        raise ProblemError(Problem.TOO_LARGE, f"The request has {len(body)} bytes; the limit is {limit}.")
    verdict = exposed.verify(request) if exposed.verify else True
    if (await verdict if inspect.isawaitable(verdict) else verdict) is not True:
        raise ProblemError(Problem.UNAUTHORIZED)
    return body


def _validation(allowed_origins: Collection[str], body: bytes) -> func.HttpResponse:
    """The handshake of Event Grid's own schema names no origin, so that of any Azure cloud allows it."""
    if not any(origin.casefold().startswith("eventgrid.") for origin in allowed_origins):
        raise ProblemError(Problem.ORIGIN_NOT_ALLOWED)
    return granted(Answer(200, {"validationResponse": event_grid.validation_code(body)}))


def _read[M](exposed: WebhookConsumer[M], request: func.HttpRequest) -> tuple[Delivery, ...]:
    """The request's events. The request itself has no id: its consumer must declare one if it carries no events."""
    attributes = _attributes(request)
    undecoded = Delivery(
        source=f"http/{exposed.route}",
        message_id=None,
        body=request.get_body(),
        content_type=request.headers.get("content-type"),
        headers=headers_of(request, exposed.headers),
        query=query_of(request, exposed.credential_parameters),
    )
    carrier, legacy = (
        replace(
            undecoded, properties=properties_of(request) | {name: decode(text) for name, text in attributes.items()}
        )
        for decode in (_decoded, unquote)
    )
    came = _events(exposed, carrier)
    if came and isinstance(came[0].rejection, TooLarge):
        raise ProblemError(Problem.TOO_LARGE, came[0].rejection.description)
    if len(came) == 1 and carrier.properties != legacy.properties:  # 69464a0 kept quotes and replaced invalid UTF-8
        return (replace(came[0], legacy=(deliveries_in(legacy),)),)
    return came


def _attributes(request: func.HttpRequest) -> dict[str, str]:
    return {name: value for name, value in request.headers.items() if name.casefold().startswith(_ATTRIBUTE)}


def _decoded(header: str) -> Property:
    """HTTP Protocol Binding, section 3.1.3.2. Invalid UTF-8 stays bytes, which is no usable attribute."""
    if quoted := _QUOTED.fullmatch(header):
        header = re.sub(r"\\(.)", r"\1", quoted[1])
    try:
        return unquote(header, errors="strict")
    except UnicodeDecodeError:
        return unquote_to_bytes(header)


def _events[M](exposed: WebhookConsumer[M], carrier: Delivery) -> tuple[Delivery, ...]:
    came = deliveries_in(carrier)
    is_plain = came == (carrier,) and not came[0].rejection
    # A consumer with its own identity gets the body as it is.
    if is_plain and b'"eventTime"' in carrier.body and getattr(exposed.consumer, "identity", None) is message_id:
        return event_grid.deliveries_in(carrier)
    return came


async def _park[M](exposed: WebhookConsumer[M], events: Sequence[ParkedEvent]) -> None:
    async def park(event: ParkedEvent) -> None:
        if await exposed.parking.park(event):
            exposed.consumer.hook(Parked(consumer=event.consumer, delivery=event.delivery, reason=event.reason))

    for start in range(0, len(events), _PARKED_AT_ONCE):
        results = await asyncio.gather(*map(park, events[start : start + _PARKED_AT_ONCE]), return_exceptions=True)
        for failure in filter(None, results):
            raise failure


def _parked[M](
    exposed: WebhookConsumer[M], delivery: Delivery, outcome: Outcome, discriminator: str
) -> ParkedEvent | None:
    """What is parked of an event that ended so; None when it is done. Raises `TransientFailure` for one that another
    worker is at."""
    match outcome:
        case Processed() | Duplicate() | Stale():
            return None
        case Busy(description=description):
            raise TransientFailure(description)
        case Rejected(reason=reason, description=description):
            # No place in a stream: identity and body tell parked events apart, so a copy is the same.
            position = Position(hub=f"http/{exposed.route}", partition="webhook", sequence_number=0)
            return ParkedEvent(
                consumer=exposed.consumer.name,
                position=position,
                delivery=delivery,
                reason=reason,
                description=description,
                discriminator=discriminator,
            )
        case _:
            assert_never(outcome)
