"""Outgoing messages that the Service Bus stand-in refuses are listed, repaired and explained in the console."""

# Tests take the imported fixtures as arguments.
# ruff: noqa: F811

import html
import logging
import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import aiohttp
import pytest
from pydantic import BaseModel

from local.monitor import Monitor
from shared.app import IdempotentApp, Topology
from shared.idempotency import Delete, Replace, UnitOfWork, WhenRefused
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.stuck_work import outbox
from shared.relay.sender import SendingRefused
from tests.operations.status.test_live import World
from tests.support.console import console, console_for  # noqa: F401
from tests.support.relaying import unsent_in
from tests.support.terminal import choices, with_reason

APP = f"{__name__}:app"
app = IdempotentApp(database="post", topology=Topology())
senders = app.container("senders", partition_key="/sender")
DESTINATIONS = {"ledger": app.queue("ledger", when_refused=WhenRefused.KEY_WAITS), "mail": app.queue("mail")}
TOO_LARGE = "amqp:link:message-size-exceeded"


class Letter(BaseModel):
    sender: str
    to: str
    subject: str = "Greeting"
    chosen_id: str | None = None


@app.on_queue("letters", container=senders, partition="sender", publishes=list(DESTINATIONS.values()))
async def letters(letter: Letter, work: UnitOfWork) -> None:
    body = {"text": f"<{letter.subject}> in private"}
    work.publish(DESTINATIONS[letter.to].message(body, subject=letter.subject, message_id=letter.chosen_id))


async def refuse(hotel, entity, condition, status=200):
    url = f"http://127.0.0.1:{hotel.bus.control_port}/sends/refuse"
    async with aiohttp.request("POST", url, json={"entity": entity, "condition": condition}) as response:
        assert response.status == status


async def relay(hotel):
    runtime = hotel.services.runtime
    await runtime.relays["senders"].relay(await unsent_in(runtime.stores["senders"]), retry_budget=10)


async def publish(hotel, id, **fields):
    """Process a letter, and return the outbox document's entry."""
    store = hotel.services.runtime.stores["senders"]
    before = {entry.id for entry in await unsent_in(store)}
    await hotel.deliver(Letter(**fields).model_dump_json().encode(), id, "letters")
    [entry] = [each for each in await unsent_in(store) if each.id not in before]
    return entry


async def events_of(hotel, id):
    return (await hotel.cli.json("explain", id))["events"]


async def test_a_refused_message_is_listed_at_once_and_those_behind_it_name_it(hotel, console, monkeypatch):
    await refuse(hotel, "ledger", "amqp:not-allowed")
    first = await publish(hotel, "in-1", sender="ann", to="ledger")
    await relay(hotel)
    [refused] = await outbox.find(hotel.services)
    assert (refused.name, refused.state) == (first.message.message_id, outbox.REFUSED)

    await refuse(hotel, "ledger", None)
    await publish(hotel, "in-2", sender="ann", to="ledger", subject="Second")
    await publish(hotel, "in-3", sender="bob", to="ledger", subject="Other partition")
    await publish(hotel, "in-4", sender="ann", to="mail", subject="Other destination")
    with monkeypatch.context() as later:
        later.setattr(outbox, "_LATE_AFTER", timedelta(minutes=-1))
        behind = [item for item in await outbox.find(hotel.services) if refused.name in item.description]
    assert [(item.partition, item.owner) for item in behind] == [("ann", "ledger")]
    assert (await hotel.cli(*behind[0].next_step.arguments)).code == 0

    await console.press("/outbox/give-up")
    await relay(hotel)
    assert sorted(message.subject for message in await hotel.queued("ledger")) == ["Other partition", "Second"]


async def test_a_message_that_is_too_large_shows_its_subject_and_on_request_its_body(hotel, console):
    await refuse(hotel, "mail", TOO_LARGE)
    for subject in ("Invoice", "Reminder"):
        await publish(hotel, f"in-{subject}", sender="ann", to="mail", subject=subject)
    await relay(hotel)

    page = await console.get("/outbox")
    assert re.findall(r"Subject</dt><dd>(\w+)", page) == ["Invoice", "Reminder"]
    assert "in private" not in page

    opened = await console.follow(page, "Show body")
    assert re.findall(r"&lt;(\w+)&gt; in private", opened) == ["Invoice"]
    link = html.unescape(re.search('href="([^"]+)">Download', opened)[1])
    assert b"<Invoice> in private" in await (await console.client.get(console.auth.root + link)).read()


@pytest.mark.parametrize("in_console", [False, True])
@pytest.mark.parametrize("condition", ["amqp:not-allowed", TOO_LARGE])
@pytest.mark.parametrize("destination", DESTINATIONS)
async def test_send_is_offered_after_a_refusal_and_after_giving_up(hotel, console, destination, condition, in_console):
    await refuse(hotel, destination, condition)
    await publish(hotel, "in-1", sender="ann", to=destination)
    await relay(hotel)
    if destination == "ledger":
        await console.press("/outbox/give-up")
    await refuse(hotel, destination, None)

    if in_console:
        await console.press("/outbox/send")
    else:
        [group] = (await hotel.cli.json("status", code=1))["groups"]
        _, sending, _ = choices(group["next_step"])
        await hotel.cli.json(*with_reason(sending["arguments"]))
    await relay(hotel)

    assert (len(await hotel.queued(destination)), await outbox.find(hotel.services)) == (1, [])


async def test_a_message_that_is_denied_access_is_listed_at_once(hotel, console, tmp_path, caplog):
    await refuse(hotel, "mail", "amqp:unauthorized-access")
    denied = await publish(hotel, "in-1", sender="ann", to="mail")
    events = []
    listening = replace(hotel.services.runtime.relays["senders"], hook=events.append)
    with pytest.raises(SendingRefused):
        await listening.relay([denied], retry_budget=0)
    await publish(hotel, "in-2", sender="bob", to="ledger")

    async with Monitor.serving(directory=tmp_path) as monitor:
        caplog.set_level(logging.INFO, "idempotency")
        await World(caplog=caplog, monitor=monitor, logged_at=datetime.now(UTC)).log(*events)
        hotel.cli.settings["APPLICATIONINSIGHTS_CONNECTION_STRING"] = monitor.connection_string

        [item] = (await hotel.cli.json("outbox", "list", code=1))["items"]
        assert (item["name"], "NotAllowed" in item["description"]) == (denied.message.message_id, True)
        assert (await hotel.cli("outbox", "show", item["name"])).code == 0

        services = Services.of(app, Target("the test", hotel.cli.settings))
        async with console_for(services) as with_logs:
            page = await with_logs.get("/outbox")
        await services.close()
        assert (item["name"] in page, "NotAllowed" in page) == (True, True)

        await refuse(hotel, "mail", None)
        await relay(hotel)
        assert (await hotel.cli.json("outbox", "list"))["items"] == []


async def test_the_history_shows_the_refusal_and_the_discard_by_either_id(hotel, console):
    await refuse(hotel, "mail", TOO_LARGE)
    entry = await publish(hotel, "in-1", sender="ann", to="mail")
    await relay(hotel)
    await console.press("/outbox/discard")

    for id in ("in-1", entry.message.message_id):
        events = await events_of(hotel, id)
        assert [event["what"] for event in events] == ["processed", "refused", "Discarded"]
        assert "TooLarge" in events[1]["summary"]


async def test_a_message_is_shown_as_sent_after_its_repair(hotel, console):
    await refuse(hotel, "mail", "amqp:not-allowed")
    entry = await publish(hotel, "in-1", sender="ann", to="mail")
    await relay(hotel)
    await refuse(hotel, "mail", None)
    await console.confirm(await console.post("/outbox/send", name=entry.message.message_id))
    await relay(hotel)

    labels = [event["what"] for event in await events_of(hotel, "in-1")]
    assert labels == ["processed", "published", "refused", "send", "sent", "waiting"]


async def test_a_message_that_was_sent_late_has_the_time_of_its_sending(hotel):
    entry = await publish(hotel, "in-1", sender="ann", to="mail")
    sent_at = datetime.now(UTC) + timedelta(minutes=7)
    await hotel.services.runtime.stores["senders"].commit("ann", [Replace(entry.id, entry.sent(sent_at), entry.etag)])

    *_, last = await events_of(hotel, "in-1")

    assert (last["what"], datetime.fromisoformat(last["at"])) == ("sent", sent_at)


@pytest.mark.parametrize("chosen_id", [None, "receipt-12"])
async def test_the_id_of_a_sent_message_finds_its_cause(hotel, chosen_id):
    entry = await publish(hotel, "in-1", sender="ann", to="mail", chosen_id=chosen_id)
    await publish(hotel, "in-2", sender="bob", to="mail")
    await relay(hotel)

    events = await events_of(hotel, entry.message.message_id)

    expected = [("processed", "in-1"), ("published", "in-1"), ("waiting", entry.message.message_id)]
    assert [(event["what"], event["message_id"]) for event in events] == expected


async def test_a_parked_message_is_found_after_its_marker_has_expired(hotel, console):
    await refuse(hotel, "mail", TOO_LARGE)
    entry = await publish(hotel, "in-1", sender="ann", to="mail")
    await relay(hotel)
    store = hotel.services.runtime.stores["senders"]
    marker = await store.read("ann", f"marker-{entry.key}")
    await store.commit("ann", [Delete(marker.id, marker.etag)])

    history = await console.follow(await console.get("/outbox"), entry.message.message_id)

    assert "refused: TooLarge" in history


@pytest.mark.parametrize(("entity", "condition"), [("nowhere", TOO_LARGE), (7, TOO_LARGE), ("mail", 7), ("mail", "")])
async def test_the_stand_in_rejects_an_invalid_request_to_refuse(hotel, entity, condition):
    await refuse(hotel, entity, condition, 400)
