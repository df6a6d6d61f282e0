"""Declares a scenario's app. Each handler appends its message's name to the document of the message's order."""

from datetime import timedelta

from shared.app import IdempotentApp
from shared.idempotency import (
    AfterRejection,
    ApplicationProperty,
    Effect,
    Holding,
    NotPerformed,
    Refused,
    SyncUnitOfWork,
    TransientFailure,
    UnitOfWork,
    Versions,
)

LONGEST = 600
TIMEOUT = 20
SERVICE = "service"
"""A handler reads this partition in place of calling a service, because a `def` handler can only wait in a request."""
_TYPE = ApplicationProperty("type")
_ERRORS = {
    "once": lambda: TransientFailure("The service is busy."),
    "transient": lambda: TransientFailure("The service is busy.", retry_after=10),
    "refused": lambda: Refused("The order is closed."),
    "KeyError": KeyError,
    "RuntimeError": RuntimeError,
}


def declare(scenario, fault_of):
    """Return the app. Each run of a handler calls `fault_of` with its message's name."""
    app = IdempotentApp(database="shop")
    orders = app.container("orders", partition_key="/tenant")
    blocklist = app.dependency(lambda: orders.store)

    decorator = app.on_event_hub if scenario.trigger == "hub" else app.on_queue
    shared = {
        "container": orders,
        "partition": "tenant",
        "subject_from": _TYPE,
        "timeout": TIMEOUT,
        "holding": Holding(longest=timedelta(seconds=LONGEST)),
    }
    if scenario.trigger == "sessions":
        shared["sessions"] = True
        shared["after_rejection"] = AfterRejection.STOP if scenario.blocks_sessions else AfterRejection.GO_ON

    for handler in scenario.handlers:
        function = _function(handler, orders, blocklist, fault_of)
        function.__name__ = f"handle_{handler.type.lower()}"
        decorator("changes", **shared, **_own_options(handler))(function)
    return app


def _own_options(handler):
    options = {"subject": handler.type, "identity": (_TYPE, "change") if handler.has_identity else None}
    if handler.versions:
        options["versions"] = Versions("version", entity="order", strict=handler.versions == "strict")
    if handler.has_effect:
        options["effects"] = [Effect(name="notify", keys_honoured_for=timedelta(days=1))]
    if handler.has_meaning:
        options["meaning"] = lambda delivery: [delivery.properties["currency"]]
    return options


def _function(handler, orders, blocklist, fault_of):
    def name_of(body):
        return f"{handler.type}{body['change']}"

    def append(body, order, work):
        names = order["names"] if order else []
        work.upsert({"id": body["order"], "names": [*names, name_of(body)]})

    async def handle(body: dict, work: UnitOfWork) -> None:
        fault = fault_of(name_of(body))
        await orders.store.read(SERVICE, fault or "healthy")
        _raise_for(fault)

        if handler.has_dependency and await blocklist.value.read(body["tenant"], "blocked"):
            raise Refused("The tenant is blocked.")
        if handler.has_effect:
            await work.effect("notify", lambda _key: _notify_async(fault), request=body)
        append(body, await work.get(body["order"]), work)

    def handle_in_thread(body: dict, work: SyncUnitOfWork) -> None:
        fault = fault_of(name_of(body))
        orders.store.read(SERVICE, fault or "healthy")
        _raise_for(fault)

        if handler.has_dependency and blocklist.value.read(body["tenant"], "blocked"):
            raise Refused("The tenant is blocked.")
        if handler.has_effect:
            work.effect("notify", lambda _key: _notify(fault), request=body)
        append(body, work.get(body["order"]), work)

    return handle_in_thread if handler.is_def else handle


def _raise_for(fault):
    if fault in _ERRORS:
        raise _ERRORS[fault]()


def _notify(fault):
    if fault == "call":
        raise NotPerformed("The provider answered with an error.", retry_after=10)


async def _notify_async(fault):
    _notify(fault)
