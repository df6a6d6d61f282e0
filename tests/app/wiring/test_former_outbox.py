"""Tests an app that has stopped publishing from a container, in which messages may still be unsent."""

from contextlib import aclosing
from unittest.mock import Mock

import azure.functions as func

from shared.app import Adapters, IdempotentApp, IdempotentBlueprint, Runtime, Topology
from shared.app.wiring.triggers import functions_for
from shared.idempotency import OutboxParked
from tests.support.relaying import RelayBench


def declare(kind, container, partition_key, indexed):
    entry = {"partitionKeyPath": partition_key, "indexedPaths": indexed}
    app = kind(topology=Topology.from_json({"database": "shop", "containers": {container: entry}}))

    @app.on_queue("orders", container=app.container(container, partition_key=partition_key), partition="id")
    async def place(order: dict, work) -> None: ...

    return app


def function_names(app):
    return [function.get_function_name() for function in app.get_functions()]


async def test_the_sweep_parks_what_a_removed_destination_has_left():
    bench = RelayBench()
    await bench.publish("left")
    relay = bench.relay()
    app = declare(IdempotentApp, relay.container, f"/{relay.partition_property}", ["/unsent/?"])

    async with aclosing(
        Runtime(app, {}, Adapters(store=lambda _: relay.store, clock=bench.clock, hook=relay.hook))
    ) as runtime:
        functions = [builder.build() for builder in functions_for(runtime)]
        [sweep] = [function for function in functions if function.get_function_name() == "sweep_outbox"]
        for _ in range(20):
            bench.clock.advance(60)
            await sweep.get_user_function()(Mock())

    assert len(bench.events_of(OutboxParked)) == 1


def test_a_container_without_the_index_needs_no_sweep():
    assert "sweep_outbox" not in function_names(declare(IdempotentApp, "carts", "/cart", []))


def test_an_independent_blueprint_leaves_the_container_to_the_one_that_publishes():
    app = func.FunctionApp()
    app.register_functions(declare(IdempotentBlueprint, "carts", "/cart", ["/unsent/?"]))
    assert function_names(app) == ["place", "purge_copies_place"]
