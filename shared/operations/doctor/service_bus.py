"""Checks that queues, topics and subscriptions have the declared settings, and that dead-letter queues can be read."""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from datetime import timedelta
from functools import partial
from operator import methodcaller
from types import SimpleNamespace
from typing import Any

from azure.core.exceptions import ClientAuthenticationError, ResourceNotFoundError
from azure.servicebus.aio.management import ServiceBusAdministrationClient
from azure.servicebus.management import CorrelationRuleFilter, RuleProperties

from ...app import Declared, Service
from ...transports.service_bus import QueueConsumer, SubscriptionConsumer
from ..dead_letters import DeadLetters
from ..services import Services
from .checks import Check, CheckFailed, Role
from .retention import outlives

OWNER = Role(Service.SERVICE_BUS, "Azure Service Bus Data Owner")
_RECEIVER = Role(Service.SERVICE_BUS, "Azure Service Bus Data Receiver")
_ALL = "all messages"
_ACTIVE: Mapping[str, Any] = {"status": "Active"}
_RECEIVING_SETTINGS: Mapping[str, Any] = {
    "dead_lettering_on_message_expiration": True,
    "forward_to": None,
    "forward_dead_lettered_messages_to": None,
}
"""Settings that topology.json omits because infra/modules gives every queue and subscription the same values."""

type Ask = Callable[[ServiceBusAdministrationClient], Awaitable[Any]]


def checks(services: Services) -> Iterator[Check]:
    for what, ask, wanted in _entities(services):
        yield Check(f"{what} matches the topology", OWNER, partial(_check_entity, services, ask, wanted))
    for name, topic in services.topology.topics.items():
        for reader, each in topic.subscriptions.items():
            filters = {f"label = {rule.correlation_filter.label!r}" for rule in each.rules.values()} or {_ALL}
            compare = partial(
                _check_entity, services, partial(_rules, name, reader), {"filter": " or ".join(sorted(filters))}
            )
            yield Check(f"rules of subscription {name}/{reader} match the topology", OWNER, compare)
    for declared in services.consumers.values():
        match declared:
            case QueueConsumer(queue=name):
                covered = services.topology.queue(name).retention()
            case SubscriptionConsumer(topic=name, subscription=subscription):
                covered = services.topology.topic(name).retention(subscription)
            case _:
                continue
        yield Check(
            f"the dead-letter queue of {declared.consumer.name} can be read",
            _RECEIVER,
            partial(_check_dead_letter_queue, services, declared),
        )
        yield from outlives(declared, covered)


def _entities(services: Services) -> Iterator[tuple[str, Ask, Mapping[str, Any]]]:
    """For each queue, topic and subscription, yield a label, a function to read it, and its expected attributes."""
    for name, queue in services.topology.queues.items():
        wanted = {
            "lock_duration": queue.lock_duration,
            "max_delivery_count": queue.max_delivery_count,
            "requires_session": queue.requires_session,
            **_sending_settings(queue.default_message_time_to_live, queue.duplicate_detection_history_time_window),
        }
        yield f"queue {name}", methodcaller("get_queue", name), {**wanted, **_RECEIVING_SETTINGS}
    for name, topic in services.topology.topics.items():
        sending = _sending_settings(topic.default_message_time_to_live, topic.duplicate_detection_history_time_window)
        yield f"topic {name}", methodcaller("get_topic", name), sending
        for reader, subscription in topic.subscriptions.items():
            wanted = {
                "lock_duration": subscription.lock_duration,
                "max_delivery_count": subscription.max_delivery_count,
                "requires_session": subscription.requires_session,
                "default_message_time_to_live": topic.default_message_time_to_live,
            }
            asked = partial(_subscription, name, reader, topic.default_message_time_to_live)
            yield f"subscription {name}/{reader}", asked, {**wanted, **_RECEIVING_SETTINGS, **_ACTIVE}


def _sending_settings(time_to_live: timedelta, window: timedelta) -> Mapping[str, Any]:
    return {
        "default_message_time_to_live": time_to_live,
        "requires_duplicate_detection": True,
        "duplicate_detection_history_time_window": window,
        **_ACTIVE,
    }


async def _subscription(topic: str, name: str, longest: timedelta, client: ServiceBusAdministrationClient) -> Any:
    """Read a subscription with its effective TTL, which is capped by the TTL of its topic."""
    found = await client.get_subscription(topic, name)
    own_ttl = found.default_message_time_to_live
    found.default_message_time_to_live = min(own_ttl, longest) if isinstance(own_ttl, timedelta) else own_ttl
    return found


async def _rules(topic: str, name: str, client: ServiceBusAdministrationClient) -> Any:
    filters = {_filter(rule) async for rule in client.list_rules(topic, name)}
    return SimpleNamespace(filter=" or ".join(sorted(filters)) or "no messages")


def _filter(rule: RuleProperties) -> str:
    if isinstance(rule.filter, CorrelationRuleFilter):
        text = " and ".join(f"{name} = {value!r}" for name, value in vars(rule.filter).items() if value)
    else:
        expression = rule.filter and rule.filter.sql_expression
        text = _ALL if expression == "1=1" else f"SQL {expression!r}"
    return f"{text} with an action" if rule.action else text


async def read_entity(services: Services, ask: Ask) -> Any:
    """Read deployed settings. Raises `PermissionError` without the role, and `CheckFailed` for a missing entity."""
    try:
        async with services.runtime.clients.brokers.service_bus().administration() as client:
            return await ask(client)
    except ClientAuthenticationError as error:  # Service Bus returns 401, not 403, if a role assignment is missing
        raise PermissionError from error
    except (ResourceNotFoundError, AttributeError):  # the SDK raises AttributeError if the queue is really a topic
        raise CheckFailed("It does not exist. Deploy the infrastructure.") from None


async def _check_entity(services: Services, ask: Ask, wanted: Mapping[str, Any]) -> None:
    found = await read_entity(services, ask)
    faults = [
        f"{name.replace('_', ' ')} is {_display(had)}, not {_display(value)}"
        for name, value in wanted.items()
        if (had := getattr(found, name)) != value
    ]
    if faults:
        raise CheckFailed("; ".join(faults))


def _display(value: object) -> str:
    match value:
        case None:
            return "unset"
        case bool():
            return "on" if value else "off"
    return str(value).removesuffix(", 0:00:00")  # for example, "14 days, 0:00:00" becomes "14 days"


async def _check_dead_letter_queue(services: Services, declared: Declared) -> None:
    await DeadLetters(services).probe(declared.consumer.name)
