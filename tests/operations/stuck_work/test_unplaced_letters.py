"""A session waits for a dead letter that is in a renamed queue, or that the operator's machine cannot read.

Each booking is refused unless those before it were applied, so the total shows both the order and any repetition.
"""

import json
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest
from azure.servicebus import ServiceBusMessage

from shared.app import IdempotentApp, Topology
from shared.idempotency import TransientFailure
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.stuck_work.sessions import repair as session_repair
from tests.support.hotel import Booking, book, booking
from tests.support.hotel_sessions import block, fix, next_step, send, working
from tests.support.terminal import WHY, Terminal, choices, with_reason

APP = "tests.operations.stuck_work.test_unplaced_letters:app"
QUEUES = {name: {"requiresSession": True, "maxDeliveryCount": 100} for name in ("first", "second", "third")}
MOVING = "If the rename of first to second is not deployed yet,"


def version(queue, queues=QUEUES, handler=book, **options):
    app = IdempotentApp(database="hotel", topology=Topology.from_json({"queues": queues}))
    options = {"container": app.container("rooms", partition_key="/room"), "partition": "room"} | options
    app.on_queue(queue, sessions=True, **options)(handler)
    return app


app = version("first")


@pytest.fixture
async def checkout(hotel, tmp_path, monkeypatch):
    """Return the hotel with another version of the app. Its consumer is also listed under its queue, for `working`."""
    opened = []

    def checkout(queue, **options):
        app = version(queue, **options)
        monkeypatch.setitem(sys.modules, f"checkout_{queue}", SimpleNamespace(app=app))
        services = Services.of(app, Target("the test", hotel.cli.settings))
        opened.append(services)
        [(name, declared)] = services.consumers.items()
        services.consumers = {queue: declared, name: declared}
        return replace(hotel, services=services, cli=Terminal(tmp_path, hotel.cli.settings, f"checkout_{queue}:app"))

    yield checkout
    for services in opened:
        await services.close()


async def follow(hotel, queue, step, **values):
    async with working(hotel, queue):
        return await hotel.cli(*(values.get(word, word) for word in with_reason(step["arguments"])))


async def assert_continues(hotel, queue, nights):
    async with working(hotel, queue):
        await send(hotel, ServiceBusMessage(booking("1", after=nights), message_id="next"), queue=queue)
    assert await hotel.nights("1") == nights + 1
    assert (await hotel.cli.json("status"))["groups"] == []


async def test_one_repair_takes_a_sessions_dead_letters_from_both_queues(hotel, checkout):
    await block(hotel, 2, "first")
    renamed = checkout("second", renamed_from="first")
    async with working(renamed, "second"):
        await send(renamed, ServiceBusMessage(booking("1", after=2), message_id="m2"), queue="second")
    await fix(hotel)

    step = await next_step(renamed)
    assert step["advice"].startswith(MOVING)
    ran = await follow(renamed, "second", step)
    assert (ran.code, "Warning" in ran.out) == (0, False)
    await assert_continues(renamed, "second", nights=3)


async def test_a_message_in_the_old_queue_is_given_up_with_its_dead_letter(hotel, checkout):
    await block(hotel, 2, "first", m1=booking("1"))
    renamed = checkout("second", renamed_from="first")
    _, giving_up, _ = choices(await next_step(renamed))
    assert (await follow(renamed, "second", giving_up)).code == 0
    await assert_continues(renamed, "second", nights=1)


async def test_a_message_in_the_old_queue_is_corrected(hotel, checkout, tmp_path):
    await block(hotel, 2, "first", m0=booking("1", nights="one"))
    renamed = checkout("second", renamed_from="first")
    (file := tmp_path / "body").write_bytes(booking("1"))
    assert (await follow(renamed, "second", await next_step(renamed), FILE=file)).code == 0
    assert (await follow(renamed, "second", await next_step(renamed))).code == 0
    await assert_continues(renamed, "second", nights=2)


async def test_a_repair_before_the_deployment_warns_and_loses_nothing(hotel, checkout, monkeypatch):
    await block(hotel, 2, "first")
    await fix(hotel)
    renamed = checkout("second", renamed_from="first")
    for words in (["dead-letters", "show", "/first:2"], ["sessions", "repair", "first:1", "--dry-run"]):
        assert MOVING in (await renamed.cli(*words)).out

    monkeypatch.setattr(session_repair, "_MAX_STALL", 0)
    assert f"Note: {MOVING}" in (await renamed.cli("sessions", "repair", "first:1", *WHY)).out
    assert (await next_step(renamed))["advice"].startswith(MOVING)
    await assert_continues(renamed, "second", nights=2)


async def test_a_dead_letter_that_no_session_awaits_names_the_rename_first(hotel, checkout):
    await block(hotel, 1, "first")
    await hotel.cli.json("sessions", "unblock", "first:1", *WHY)
    assert (await next_step(checkout("second", renamed_from="first")))["advice"].startswith(MOVING)


async def test_a_deleted_old_queue_does_not_stop_a_repair(checkout):
    renamed = checkout("second", renamed_from="gone", queues=QUEUES | {"gone": {}})
    async with working(renamed, "second"):
        await send(renamed, ServiceBusMessage(booking("1", fault="Refused"), message_id="m0"), queue="second")
    await fix(renamed)
    ran = await follow(renamed, "second", {"arguments": ["sessions", "repair", "gone:1", *WHY]})
    assert (ran.code, await renamed.nights("1")) == (0, 1)


async def test_a_dead_letter_that_a_second_rename_left_behind_is_not_called_missing(hotel, checkout):
    once = checkout("second", renamed_from="first")
    await block(once, 1, "second")
    await fix(hotel)
    twice = checkout("third", renamed_from="first", queues={name: QUEUES[name] for name in ("second", "third")})

    session, _ = (await twice.cli.json("status", code=1))["groups"]
    showing, repairing, *_ = choices(session["next_step"])
    assert showing["arguments"] == ["dead-letters", "show", "second:1"]
    await follow(once, "second", repairing)
    assert (await twice.nights("1"), twice.counts("second")) == (1, (0, 0))


@pytest.mark.parametrize("error", [TransientFailure, ConnectionError])
@pytest.mark.parametrize("partition", ["room", lambda delivery: delivery.session_id], ids=["parsed", "session id"])
async def test_a_failure_on_this_machine_is_named_before_anything_irreversible(hotel, checkout, partition, error):
    def parse(delivery):
        if not has_registry:
            raise error("The registry cannot be reached.")
        return Booking(**json.loads(delivery.body[1:]))

    has_registry = True
    binary = checkout("first", parse=parse, partition=partition)
    await block(binary, 2, "first", m0=b"\0" + booking("1", fault="Refused"), m1=b"\0" + booking("1", after=1))
    await fix(hotel)

    has_registry = False
    [group] = (await binary.cli.json("status", code=1))["groups"]
    assert not any("does not wait" in related["description"] for related in group["related"])
    [result] = (await binary.cli.json(*with_reason(group["next_step"]["arguments"]), code=1))["results"]
    assert "was not found" not in group["next_step"]["advice"]
    trying_again, conditional, *_ = choices(result["next_step"])
    assert trying_again["advice"].startswith("The app's code cannot read the message on this machine.")
    assert conditional["advice"].startswith("Only if the deployed app cannot read it either")

    has_registry = True
    assert (await follow(binary, "first", trying_again)).code == 0
    assert (await hotel.nights("1"), hotel.counts("first")) == (2, (0, 0))


async def test_the_advice_for_an_invalid_message_first_names_a_failure_on_this_machine(hotel, checkout):
    def parse(delivery):
        raise TransientFailure("The registry cannot be reached.")

    await block(hotel, 1, "first", m0=booking("1", nights="one"))
    await hotel.cli.json("sessions", "unblock", "first:1", *WHY)
    step = await next_step(checkout("first", parse=parse, partition=lambda delivery: delivery.session_id))
    assert ["FILE" in choice["arguments"] for choice in choices(step)] == [False, True, False]
    assert step["advice"].startswith("The app's code cannot read the message on this machine.")


async def test_an_invalid_message_that_only_shares_the_awaited_id_is_not_taken_for_it(hotel):
    await hotel.deliver(booking("1", fault="Refused"), "m0", "first", session_id="1")
    session = await block(hotel, 1, "first", m0=b"not JSON")
    assert session["next_step"]["advice"].startswith("The awaited message was not found")


@pytest.mark.parametrize("partition", ["room", lambda delivery: delivery.session_id], ids=["parsed", "session id"])
async def test_an_unreadable_dead_letter_without_an_id_is_not_called_missing(hotel, checkout, partition):
    class Stay(Booking):
        ref: str

    async def stay(message: Stay, work):
        await book(message, work)

    def parse(delivery):
        if not has_key:
            raise TransientFailure("The key vault cannot be reached.")
        return Stay(**json.loads(delivery.body[1:]))

    has_key = True
    encrypted = checkout("first", handler=stay, parse=parse, partition=partition, identity="ref")
    message = ServiceBusMessage(b"\0" + booking("1", ref="a", fault="Refused"))
    message.raw_amqp_message.properties.message_id = ""  # Service Bus would replace None with an id of its own.
    async with working(encrypted, "first"):
        await send(encrypted, message, queue="first")

    has_key = False
    session, *_ = (await encrypted.cli.json("status", code=1))["groups"]
    [result] = (await encrypted.cli.json("sessions", "repair", "first:1", "--dry-run", code=1))["results"]
    for step in (session["next_step"], result["next_step"]):
        assert step["advice"].startswith("The app's code cannot read the message on this machine.")
