"""Which trigger types this host can listen to."""

from collections.abc import Callable, Iterable

from ..bindings import TriggeredFunction
from ..errors import HostError
from .base import ByHand, FireTimer, Listener, Rewind, Surroundings
from .cosmos import CosmosListener
from .event_hubs import EventHubsListener
from .service_bus import service_bus_listener
from .storage_queue import StorageQueueListener
from .timer import TimerListener

HTTP_TRIGGER = "httpTrigger"
TIMER_TRIGGER = "timerTrigger"

# HTTP is not here: all HTTP functions share the host's one server, see `http.py`.
_LISTENERS: dict[str, Callable[[TriggeredFunction, Surroundings], Listener]] = {
    "cosmosDBTrigger": CosmosListener,
    "eventHubTrigger": EventHubsListener,
    "queueTrigger": StorageQueueListener,
    "serviceBusTrigger": service_bus_listener,
    TIMER_TRIGGER: TimerListener,
}


def listener_for(function: TriggeredFunction, surroundings: Surroundings) -> Listener:
    """The listener for the function's trigger.

    Raises HostError naming function and trigger when there is none, or when its settings cannot work.
    """
    try:
        make = _LISTENERS[function.trigger_type]
    except KeyError as error:
        name = function.function.name
        raise HostError(f"function {name}: the local host has no {function.trigger_type}") from error
    return make(function, surroundings)


def rewinds(listeners: Iterable[Listener]) -> dict[str, Rewind]:
    """What can be sent back to an earlier event, by the function's name."""
    return {each.name: each.rewind for each in listeners if isinstance(each, EventHubsListener)}


def timers(listeners: Iterable[Listener]) -> dict[str, FireTimer]:
    return {each.name: each.run_for for each in listeners if isinstance(each, TimerListener)}


def runs_by_hand(listeners: Iterable[Listener]) -> dict[str, ByHand]:
    """What can be run without an event of its trigger, by the function's name."""
    return {each.name: each.run_by_hand for each in listeners if isinstance(each, CosmosListener | TimerListener)}
