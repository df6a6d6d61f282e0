"""Emits every metric, log record and span of the library. The telemetry reference is generated from the result."""

import logging
from contextlib import suppress
from dataclasses import replace

from shared.idempotency import (
    ClaimLeft,
    Delivery,
    Doubtful,
    Event,
    OutboxParked,
    OutboxSent,
    OutboxWaiting,
    Parked,
    Reason,
    Rejected,
    RelayRetrying,
    SettlementFailed,
    TimerChecked,
)
from shared.idempotency.errors import Contended, Unresolved
from shared.operations.audit.log import log
from shared.stores.errors import PartitionFull
from shared.telemetry.causes import CauseLog
from shared.transports.observation import Observe
from tests.support import examples
from tests.support.listening import (
    Listener,
    ended,
    everything,
    held,
    retrying,
    sent,
    settlement_failed,
    store_call,
    unsent,
)

_BACKGROUND_EVENTS = OutboxSent | OutboxParked | OutboxWaiting | RelayRetrying | ClaimLeft | TimerChecked


def emit_everything() -> tuple[Listener, list[logging.LogRecord]]:
    """Emit every kind of event in every kind of invocation, and return the listener and the log records."""
    listener = Listener()
    records: list[logging.LogRecord] = []
    handler = logging.Handler()
    handler.emit = records.append  # type: ignore[method-assign, assignment]
    logger = logging.getLogger("idempotency")
    level = logger.level
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)
    try:
        events = [*everything(), *_other_attribute_values()]
        background_events = [event for event in events if isinstance(event, _BACKGROUND_EVENTS)]
        delivery_events = [event for event in events if not isinstance(event, _BACKGROUND_EVENTS)]
        for event in delivery_events:
            delivery = getattr(event, "delivery", examples.delivery(correlation_id="c-9"))
            _emit_in_invocation(listener, listener.telemetry.message, delivery, event)
            _emit_in_invocation(listener, listener.telemetry.request, delivery, event)
        batch = [examples.delivery(message_id=f"m-{n}") for n in range(2)]
        for observe in (listener.telemetry.batch, listener.telemetry.request):
            with observe("record_movement", "stock-movements", batch):
                for event in delivery_events:
                    listener.telemetry.hook(event)
        with suppress(KeyError), listener.telemetry.page("orders", [unsent()]):
            for background_event in background_events:
                listener.telemetry.hook(background_event)
            raise KeyError("secret")
        with suppress(KeyError), CauseLog("relay", container="orders"):
            raise KeyError("secret")
        with suppress(KeyError), CauseLog("close_day", consumer="daily", part=lambda: "due="):
            raise KeyError("secret")
        with CauseLog("close_day", consumer="daily", part=lambda: "due="):
            pass
        log("ann@example.org", "Resubmitted", "place_order:17", "1001/placed", "The shop has mended it.")
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
    return listener, records


def _other_attribute_values() -> list[Event]:
    """Return events with the values of metric attributes that `everything` lacks."""
    causes = [Doubtful(""), PartitionFull(""), Contended(""), Unresolved("")]
    return [
        *(replace(retrying(), cause=cause) for cause in causes),
        *(replace(settlement_failed(), settlement=name) for name in ("dead_letter", "abandon", "renew_session")),
        *(store_call(operation) for operation in ("find", "bookmark")),
        *(sent(by=sender) for sender in ("sweep", "consumer")),
        held(others_got_through=True),
    ]


def _emit_in_invocation(listener: Listener, observe: Observe, delivery: Delivery, event: Event) -> None:
    """Emit `event` inside an invocation that then raises.

    A `SettlementFailed` or `Parked` event follows a delivery's outcome, so a rejection is emitted before it.
    """
    with suppress(KeyError), observe("place_order", "orders", [delivery]):
        if isinstance(event, SettlementFailed | Parked):
            listener.telemetry.hook(ended(Rejected(Reason.MALFORMED, "why"), delivery=delivery))
        listener.telemetry.hook(event)
        raise KeyError("secret")
