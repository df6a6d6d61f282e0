"""A test that fails shows why: each rejection is logged."""

import pytest

from shared.app import IdempotentApp, Topology
from shared.idempotency import Effect, NoStableKey, Refused, TransientFailure
from shared.testing import Harness


def app_with_consumers():
    app = IdempotentApp(database="d", topology=Topology.from_json({}))
    options = {"container": app.container("c", partition_key="/p"), "partition": lambda _: "p"}
    visits = app.queue("visits")

    @app.on_queue("visits", **options)
    async def visit(message: dict, work):
        raise Refused("The clinic is closed.")

    @app.on_queue("bookings", publishes=[visits], **options)
    async def book(message: dict, work):
        work.publish(visits.message({}))

    @app.on_http("visits", name="request_visit", **options)
    async def request_visit(message: dict, work):
        raise Refused("The clinic is closed.")

    return app


def logged(caplog):
    return [record.getMessage() for record in caplog.records if record.name == "idempotency.testing"]


@pytest.mark.parametrize(
    "deliver",
    [
        lambda harness: harness.send("visits", {}),
        lambda harness: harness.send("bookings", {}),
        lambda harness: harness.request("POST", "visits", {}),
    ],
    ids=["sent", "published", "requested"],
)
async def test_a_rejection_is_logged_with_its_description(deliver, caplog):
    await deliver(Harness(app_with_consumers()))
    [line] = logged(caplog)
    assert line.endswith(": Refused: The clinic is closed.")


@pytest.mark.parametrize("error", [ConnectionError, TransientFailure])
async def test_a_call_in_doubt_is_logged_with_the_providers_error(error, caplog):
    app = IdempotentApp(database="d", topology=Topology.from_json({}))
    options = {"container": app.container("c", partition_key="/p"), "partition": lambda _: "p"}

    async def charge(key):
        raise error("503")

    @app.on_queue("payments", effects=[Effect(name="charge")], transient=[ConnectionError], **options)
    async def pay(message: dict, work):
        await work.effect("charge", charge, request=message)

    await Harness(app, real_effects=True).send("payments", {})
    [line] = logged(caplog)
    assert line.endswith(f" Last error: {error.__name__}: 503")


def test_a_rejection_of_a_once_function_that_is_called_directly_is_logged(caplog):
    app = IdempotentApp()

    @app.once("mail", identity=lambda message: message.get("id"), fingerprint="content", in_doubt="repeat")
    def mail(message: dict): ...

    with Harness(app):
        mail({"id": "a"})
        with pytest.raises(NoStableKey):
            mail({})

    [line] = logged(caplog)
    assert line.startswith("mail rejected a message: NoStableKey: The identity= function returned no id.")
