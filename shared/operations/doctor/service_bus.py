"""Service Bus: queues, topics and subscriptions as the topology says, and dead letters that can be read."""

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

_OWNER = Role(Service.SERVICE_BUS, "Azure Service Bus Data Owner")
_RECEIVER = Role(Service.SERVICE_BUS, "Azure Service Bus Data Receiver")
_ALL = "all messages"
_WORKS: Mapping[str, Any] = {"status": "Active"}
_HANDS_OVER: Mapping[str, Any] = {
    "dead_lettering_on_message_expiration": True,
    "forward_to": None,
    "forward_dead_lettered_messages_to": None,
}
"""What the topology leaves out, since it is the same for all; as in infra/modules."""

type Ask = Callable[[ServiceBusAdministrationClient], Awaitable[Any]]


def checks(services: Services) -> Iterator[Check]:
    """All of them."""
    for what, ask, wanted in _entities(services):
        yield Check(f"{what} matches the topology", _OWNER, partial(_is_so, services, ask, wanted))
    for name, topic in services.topology.topics.items():
        for reader, each in topic.subscriptions.items():
            filters = {f"label = {rule.correlation_filter.label!r}" for rule in each.rules.values()} or {_ALL}
            compare = partial(_is_so, services, partial(_rules, name, reader), {"filter": " or ".join(sorted(filters))})
            yield Check(f"rules of subscription {name}/{reader} match the topology", _OWNER, compare)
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
            partial(_peeks, services, declared),
        )
        yield from outlives(declared, covered)


def _entities(services: Services) -> Iterator[tuple[str, Ask, Mapping[str, Any]]]:
    """What each is called, how to ask for it, and what it should have, by the SDK's names."""
    for name, queue in services.topology.queues.items():
        wanted = {
            "lock_duration": queue.lock_duration,
            "max_delivery_count": queue.max_delivery_count,
            "requires_session": queue.requires_session,
            **_entrance(queue.default_message_time_to_live, queue.duplicate_detection_history_time_window),
        }
        yield f"queue {name}", methodcaller("get_queue", name), {**wanted, **_HANDS_OVER}
    for name, topic in services.topology.topics.items():
        entrance = _entrance(topic.default_message_time_to_live, topic.duplicate_detection_history_time_window)
        yield f"topic {name}", methodcaller("get_topic", name), entrance
        for reader, subscription in topic.subscriptions.items():
            wanted = {
                "lock_duration": subscription.lock_duration,
                "max_delivery_count": subscription.max_delivery_count,
                "requires_session": subscription.requires_session,
                "default_message_time_to_live": topic.default_message_time_to_live,
            }
            asked = partial(_subscription, name, reader, topic.default_message_time_to_live)
            yield f"subscription {name}/{reader}", asked, {**wanted, **_HANDS_OVER, **_WORKS}


def _entrance(time_to_live: timedelta, window: timedelta) -> Mapping[str, Any]:
    return {
        "default_message_time_to_live": time_to_live,
        "requires_duplicate_detection": True,
        "duplicate_detection_history_time_window": window,
        **_WORKS,
    }


async def _subscription(topic: str, name: str, longest: timedelta, client: ServiceBusAdministrationClient) -> Any:
    """As its messages live: no longer than the topic lets them, whatever the subscription says."""
    found = await client.get_subscription(topic, name)
    lives = found.default_message_time_to_live
    found.default_message_time_to_live = min(lives, longest) if isinstance(lives, timedelta) else lives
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


async def _is_so(services: Services, ask: Ask, wanted: Mapping[str, Any]) -> None:
    try:
        async with services.runtime.clients.brokers.service_bus().administration() as client:
            found = await ask(client)
    except ClientAuthenticationError as error:  # 401 is what the service says of rights that are missing
        raise PermissionError from error
    except (ResourceNotFoundError, AttributeError):  # the SDK raises the latter for a topic in the place of a queue
        raise CheckFailed("It does not exist. Deploy the infrastructure.") from None
    faults = [
        f"{name.replace('_', ' ')} is {_told(had)}, not {_told(value)}"
        for name, value in wanted.items()
        if (had := getattr(found, name)) != value
    ]
    if faults:
        raise CheckFailed("; ".join(faults))


def _told(value: object) -> str:
    match value:
        case None:
            return "unset"
        case bool():
            return "on" if value else "off"
    return str(value).removesuffix(", 0:00:00")  # of whole days


async def _peeks(services: Services, declared: Declared) -> None:
    await DeadLetters(services).probe(declared.consumer.name)
