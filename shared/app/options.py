"""The keyword arguments of the decorators."""

# An option named like a field of the consumer class or of the transport's class is passed to that field, so exposing a
# new field takes one line here. `consumers.py` translates the others.

from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Sequence
from datetime import datetime, timedelta
from typing import Any, Required, TypedDict

import azure.functions as func

from ..idempotency import AfterRejection, Claims, Delivery, Destination, Effect, Holding, Occurrence, Property, Versions
from ..transports.http_answers import Respond
from ..transports.timer import Every
from .handles import Container

type Selector = str | Callable[[Delivery], object]
"""A route parameter, a field of the message (dotted if nested), or a function of the delivery."""


class ConsumerOptions(TypedDict, total=False):
    """Options of every decorator."""

    container: Required[Container]
    """Where documents and markers are committed."""
    partition: Selector | tuple[Selector, ...]
    """The partition key value; a tuple for a hierarchical key. Required, but a timer defaults to its name."""
    name: str
    """Part of every deduplication key: after a change, old messages are processed again. Defaults to the source."""
    function_name: str
    """The name of the Azure function. Defaults to the handler's name."""
    parse: Callable[[Delivery], Any]
    """Replaces the parser derived from the handler's first annotation."""
    identity: Selector | Sequence[Selector]
    """Where the producer puts the id: a field, `BodyField`, `ApplicationProperty`, `SystemProperty`, `Header`, or a
    tuple of them. Defaults to the message id."""
    fingerprint: Callable[[Delivery], bytes]
    """The fields that must be equal in every copy: `Ignore(...)` or `Include(...)`. Defaults to the whole body."""
    legacy_markers: bool
    """False skips the extra read for the few kinds of message that an earlier release gave another key."""
    meaning: Callable[[Delivery], Sequence[Property]]
    """Returns values outside the body, such as the subject, that must also be equal in every copy."""
    publishes: Sequence[Destination]
    """The entities that the handler may publish to. Registers the relay and the sweep."""
    effects: Sequence[Effect]
    """The handler's external calls. Registers reconciliation."""
    claims: Claims
    """Settings of the lease that keeps other workers from processing a message while its effects run."""
    entity_id: Selector
    """The id of a document that the handler creates. That document then carries the marker, which never expires."""
    versions: Selector | Versions
    """The message's version. Older versions end as `Stale`."""
    retention: timedelta
    """How long markers live. Defaults to the window derived from the topology, and cannot be shorter."""
    max_body_bytes: int
    """Larger bodies are rejected without parsing."""
    holding: Holding
    """How unexpected exceptions are retried."""
    transient: Sequence[type[Exception]]
    """Exception types that mean "retry later", such as `[ConnectionError]`."""
    cache_size: int
    """Completed markers cached per process; 0 turns the cache off."""


class BrokerOptions(ConsumerOptions, total=False):
    """Options shared by queues, subscriptions and event hubs."""

    latest_state: bool
    """Keep only the newest state, without markers. The handler is then `def handler(message) -> State`."""
    trust_original_message_id: bool
    """Whether the properties `originalMessageId` and `originalSource` identify a resent message. By default they are
    ignored with one warning; False ignores them silently."""


class QueueOptions(BrokerOptions, total=False):
    """Options of `on_queue`."""

    sessions: bool
    """Whether the entity requires sessions. Defaults to its setting in the topology."""
    after_rejection: AfterRejection
    """Whether a rejected message blocks the rest of its session, which is the default."""


class SubscriptionOptions(QueueOptions, total=False):
    """Options of `on_subscription`."""

    subject: str
    """The subject that the subscription's rule matches when it is provisioned. Defaults to all messages."""


class EventHubOptions(BrokerOptions, total=False):
    """Options of `on_event_hub`."""

    consumer_group: str
    """Defaults to `$Default`."""
    keyless: bool
    """Identify events without an id by their position. This detects re-reads, but not a producer's retries."""


class RouteOptions(ConsumerOptions, total=False):
    """Options shared by HTTP routes and webhooks."""

    auth_level: func.AuthLevel
    """Defaults to the app's level."""
    headers: Collection[str]
    """The request headers to expose in `work.delivery.headers`."""
    credential_parameters: Collection[str]
    """Query parameters to keep out of fingerprints and storage, besides `code` and other well-known ones."""


class HttpOptions(RouteOptions, total=False):
    """Options of `on_http`."""

    caller: Callable[[func.HttpRequest], str | Awaitable[str | None] | None]
    """Returns the client's name; keys are unique per client. Defaults to the principal, or else the function key."""
    methods: Sequence[str]
    """Defaults to POST."""
    status: int
    """The status of a successful response, whose body is the handler's result. Defaults to 200."""
    respond: Respond
    """Builds the response from the result. `status` then only documents it in OpenAPI."""


class WebhookOptions(RouteOptions, total=False):
    """Options of `on_webhook`."""

    verify: Callable[[func.HttpRequest], bool | Awaitable[bool]]
    """Checks the signature. Unless it returns True, the response is 401 and nothing is stored."""
    allowed_origins: Collection[str]
    """The origins accepted in the CloudEvents handshake. Defaults to Event Grid."""


class TimerOptions(ConsumerOptions, total=False):
    """Options of `on_timer`, which requires `name`."""

    every: Every
    """Maps a manual or start-up run to the latest scheduled time. Without it, such runs fail."""
    due: Callable[[datetime], AsyncGenerator[Occurrence]]
    """Yields the occurrences that are due and not done, oldest first. Each run then catches up on them."""
