"""A message's history is true and in causal order, and the advice for a failed message follows its current state."""

import json
import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from azure.servicebus import ServiceBusMessage

from shared.idempotency import Create, Effect, Refused, Replace
from shared.idempotency.config.effects import other_request
from shared.idempotency.diagnostics.old_texts import old_rejection
from shared.idempotency.outbox.stored_messages import Unsent
from shared.operations.failed_messages.causes import cause_of
from shared.operations.history.timeline import Event, in_causal_order
from shared.parking.reading import ParkedRows
from tests.support.consumers import changed_consumer
from tests.support.hotel import booking
from tests.support.hotel_failures import leases_ended, reject  # noqa: F401
from tests.support.terminal import WHY

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"


async def explained(hotel, id="m"):
    return (await hotel.cli.json("explain", id))["events"]


async def labels(hotel, id="m"):
    return [each["what"] for each in await explained(hotel, id)]


async def step_of(hotel, name):
    return (await hotel.cli.json("dead-letters", "show", name))["next_step"]


async def resolve(hotel, *answer):
    [item] = (await hotel.cli.json("effects", "list", code=1))["items"]
    await hotel.cli.json("effects", "resolve", item["name"], "charge", *answer, *WHY)


def charging(hotel, then):
    """Return the consumer with a handler that catches its provider's refusal, and then calls `then`."""

    async def decline(key):
        raise Refused("The card was declined.")

    async def handler(message, work):
        try:
            await work.effect("charge", decline, request=message)
        except Refused:
            return then()

    declared = hotel.services.consumers["bookings"]
    consumer = changed_consumer(declared.consumer, handler=handler, effects=[Effect(name="charge")])
    hotel.services.consumers = {**hotel.services.consumers, "bookings": replace(declared, consumer=consumer)}


async def test_a_declined_charge_is_refused_before_its_message_is_dead_lettered(hotel, monkeypatch):
    await reject(hotel, booking("7", fault="Declined"))
    call, _, dead = found = await explained(hotel)
    assert [each["what"] for each in found] == ["effect charge", "Refused", "dead-lettered"]
    assert (call["text"], call["time_known"], dead["time_known"]) == ("refused: The card was declined.", True, False)
    monkeypatch.setenv("OPS_COLUMNS", "80")
    table = (await hotel.cli("explain", "m")).out.partition("Note:")[0]
    assert re.search("not recorded +bookings +7 +dead-lettered\n +Refused: The card was declined", table)
    assert (len(table.splitlines()), re.search("[0-9a-f]{12}|.{81}", table)) == (2 * (1 + len(found)), None)


async def test_a_refusal_that_the_handler_caught_reads_as_refused(hotel):
    charging(hotel, lambda: "declined")
    await hotel.deliver(booking("7"), "m")
    call, end = await explained(hotel)
    assert (call["summary"], end["what"]) == ("refused: The card was declined.", "processed")


async def test_a_refusal_that_version_0_1_0_recorded_reads_as_refused(hotel):
    claim = json.loads((Path(__file__).parents[1] / "refused_claims_69464a0.json").read_text())["declined"]
    await hotel.rooms.commit("declined", [Create(claim["id"], claim)])
    assert (await explained(hotel, "declined"))[0]["text"].startswith("refused: ")


async def test_a_refusal_that_the_handler_replaced_is_not_taken_for_an_operators_closing(hotel):
    def refuse():
        raise Refused("No payment.")

    charging(hotel, refuse)
    name = await reject(hotel, booking("7"))
    lift = (await step_of(hotel, name))["arguments"][:3]
    assert lift[:2] == ["effects", "lift"]
    await hotel.cli.json(*lift, *WHY)
    assert "Resubmit now" in (await step_of(hotel, name))["advice"]


@pytest.mark.parametrize("answer", [("--done", '{"chargeId": "ch-9"}'), ("--not-done",)])
async def test_advice_follows_a_resolution(hotel, leases_ended, answer):  # noqa: F811
    name = await reject(hotel, booking("7", fault="Uncertain"))
    assert "Resolve the in-doubt call first" in (await step_of(hotel, name))["advice"]
    await resolve(hotel, *answer)
    for command in (("effects", "list"), ("status",), ("dead-letters", "list"), ("dead-letters", "show", name)):
        out = (await hotel.cli(*command)).out
        assert not re.search("Resolve the in-doubt|effects resolve", out), out
    step = await step_of(hotel, name)
    assert (step["advice"].startswith("Resubmit now"), step["arguments"][1:3]) == (True, ["resubmit", name])
    assert (await labels(hotel))[-3:] == ["not committed", "dead-lettered", "resolve"]


async def test_a_dead_letter_whose_copy_has_committed_says_so(hotel):
    name = await reject(hotel, body := booking("7", fault="Uncertain"))
    await resolve(hotel, "--done", '{"chargeId": "ch-9"}')
    await hotel.deliver(body, "m")
    assert "only clears the list" in (await step_of(hotel, name))["advice"]
    assert await labels(hotel) == ["effect charge", "dead-lettered", "resolve", "processed"]
    assert "according to an operator" in (await explained(hotel))[0]["summary"]


async def test_a_resolved_call_without_a_failed_message_is_not_to_be_reversed_first(hotel, leases_ended):  # noqa: F811
    await hotel.deliver(booking("7", fault="Uncertain"), "m")
    await resolve(hotel, "--not-done")
    [item] = (await hotel.cli.json("effects", "list", code=1))["items"]
    assert "have it sent again" in item["next_step"]["advice"]
    assert item["next_step"]["otherwise"]["advice"].startswith("To give the message up, close it.")


async def test_a_reused_id_is_compared_with_the_first_message_and_can_be_discarded(hotel, monkeypatch):
    await hotel.deliver(booking("7"), "m")
    name = await reject(hotel, booking("7", sentAt="later"))
    [processed, dead] = await explained(hotel)
    assert dead["summary"] == f"FingerprintMismatch: Id m was already used for other content. ({name})"
    step = await step_of(hotel, name)
    assert f"was processed at {processed['at'][:19].replace('T', ' ')} UTC" in step["advice"]
    assert f"dead-letters discard {name}" in (await hotel.cli("status")).out
    monkeypatch.setenv("OPS_COLUMNS", "80")
    lines = (await hotel.cli("dead-letters", "show", name)).out.splitlines()
    assert [line for line in lines if len(line) > 80 and "--settings" not in line] == []
    await hotel.cli.json(*step["otherwise"]["otherwise"]["arguments"][:-2], *WHY)
    assert (hotel.counts(), await hotel.nights("7")) == ((0, 0), 1)


@pytest.mark.parametrize("by_earlier_release", [False, True])
async def test_a_recovered_event_was_parked_first(hotel, monkeypatch, by_earlier_release):
    name = await hotel.park(booking("7"), "m")
    [parked] = await explained(hotel)
    if by_earlier_release:
        merge = ParkedRows._merge

        def without_time(rows, row, changes):
            return merge(rows, replace(row, parked_at=None), changes)

        monkeypatch.setattr(ParkedRows, "_merge", without_time)
    await hotel.cli.json("parked", "resubmit", name, *WHY)
    found = await explained(hotel)
    assert [each["what"] for each in found] == ["parked", "Resubmitted", "processed"]
    assert (found[0]["time_known"], found[0]["at"] == parked["at"]) == (not by_earlier_release,) * 2


async def test_a_scheduled_message_that_was_sent_is_shown_with_its_due_time(hotel):
    await hotel.deliver(booking("7", confirm=True), "m")
    [outbox] = await hotel.services.queries("rooms").with_prefix("outbox-", 10)
    document = await hotel.rooms.read("7", outbox.id)
    unsent = Unsent.read(document.whole, partition="7", etag=document.etag)
    scheduled = replace(unsent, message=replace(unsent.message, due=datetime(2099, 2, 15, 9, tzinfo=UTC)))
    await hotel.rooms.commit("7", [Replace(outbox.id, scheduled.sent(datetime.now(UTC)), document.etag)])

    [published] = [event for event in await explained(hotel) if event["sends"]]
    assert published["summary"].endswith(", sent, due 2099-02-15 09:00:00.000 UTC")


async def test_a_message_is_published_before_a_receiver_with_a_slow_clock_handles_it(hotel):
    await hotel.deliver(booking("7", confirm=True), "m")
    [sent] = [each["sends"] for each in await explained(hotel) if each["sends"]]
    await hotel.deliver(booking("8"), sent, "news/billing", source="news")
    key = re.search(r"key (\w+)", (await explained(hotel, "8"))[0]["text"])[1]
    document = await hotel.rooms.read("8", f"marker-{key}")
    early = {"processedAt": (datetime.now(UTC) - timedelta(minutes=5)).isoformat()}
    body = {**document.body, "marker": document.body["marker"] | early}
    await hotel.rooms.commit("8", [Replace(document.id, body, document.etag)])
    assert await labels(hotel) == ["processed", "published", "processed"]
    assert (await explained(hotel))[-1]["message_id"] == sent


async def test_a_blocked_session_follows_the_call_that_blocked_it(hotel):
    await hotel.deliver(booking("7", fault="Declined"), "m", "stays")
    assert await labels(hotel) == ["effect charge", "Refused", "session blocked"]


async def test_a_correlation_id_finds_the_whole_history(hotel):
    name = await reject(hotel, booking("7", fault="Declined"), correlation_id="checkout-1")
    assert await labels(hotel, "checkout-1") == ["effect charge", "Refused", "dead-lettered"]
    await hotel.cli.json("dead-letters", "discard", name, *WHY)
    assert await labels(hotel, "checkout-1") == ["effect charge", "Refused", "dead-lettered", "Discarded"]


async def test_an_incomplete_search_is_reported_only_for_a_container_that_is_too_large(hotel, monkeypatch):
    await reject(hotel, booking("7", fault="Declined"))
    assert "searched in the newest" not in str(await hotel.cli("explain", "unknown"))
    monkeypatch.setattr("shared.operations.search.markers._MAX_UNINDEXED", 0)
    assert "searched in the newest" in str(await hotel.cli("explain", "unknown"))


async def test_messages_are_selected_by_cause(hotel):
    await hotel.park(booking("1"), "a", description="KeyError in f, line 3; failed in 3 invocations.")
    other = await hotel.park(booking("2"), "b", description="ValueError in g, line 9; failed in 4 invocations.")
    for nothing in ("", " ", "TypeError"):
        assert (await hotel.cli.json("parked", "list", "--cause", nothing))["count"] == 0
    await hotel.cli.json("parked", "discard", "--cause", "keyerror in f", *WHY)
    assert [each["name"] for each in (await hotel.cli.json("parked", "list"))["messages"]] == [other]


async def test_show_leads_with_the_cause_and_says_where_the_exception_is(hotel):
    bus, properties = hotel.services.service_bus(), {"traceparent": f"00-{TRACE_ID}-00f067aa0ba902b7-01"}
    async with bus.get_queue_sender("bookings") as sender, bus.get_queue_receiver("bookings") as receiver:
        await sender.send_messages(ServiceBusMessage(booking("7"), message_id="m", application_properties=properties))
        [received] = await receiver.receive_messages(1, 30)
        await receiver.dead_letter_message(received, "Failed", "KeyError in f, line 3; failed in 3 invocations.")
    out = (await hotel.cli("dead-letters", "show", "bookings:1")).out
    assert out.startswith("Failed:  KeyError in f, line 3")
    for expected in (
        "search for message id m",
        "IDEMPOTENCY_LOG_TRACEBACKS",
        TRACE_ID,
        "resubmit bookings:1",
    ):
        assert expected in out


async def test_the_cause_of_an_unaccounted_call_keeps_the_handlers_text_and_drops_the_advice(hotel):
    rejected = await hotel.deliver(booking("7", fault="Unaccounted"), "m")
    assert cause_of(rejected.description) == (
        "Effect charge completed, but the message then ended as Refused. Nothing was committed. "
        "Cause: The room is not available."
    )


@pytest.mark.parametrize(
    ("cause", "advice"),
    [
        (
            "Effect charge has an unknown outcome.",
            " Check with the provider, run `effects resolve`, then resubmit the message. If the provider deduplicates "
            "by idempotency key, set keys_honoured_for= on the Effect, and such calls are retried without an operator.",
        ),
        (
            "Nothing was committed.",
            " Reverse the call and run `effects close`, or fix the cause, run `effects lift` and resubmit the message.",
        ),
        (
            "Nothing was committed.",
            " Reverse the call, run `effects close` and send a new message. Or restore the request, run `effects lift` "
            "and resubmit. If the call also satisfies the new request, run `effects resolve --correct` and resubmit.",
        ),
        ("The id is invalid.", " Fix the handler or the message, then resubmit."),
    ],
    ids=["uncertain", "unaccounted", "another request", "unstorable"],
)
def test_the_advice_that_version_0_13_0_stored_is_dropped_from_a_cause(cause, advice):
    assert cause_of(old_rejection("Failed", cause + advice)) == cause


def test_the_advice_for_another_request_is_dropped_from_a_cause():
    assert cause_of(other_request("charge", "k").description).endswith("Nothing was committed.")


def test_events_that_are_linked_in_a_cycle_are_all_kept():
    first, second, third = events = [Event(datetime(2026, 1, day, tzinfo=UTC), "a", "b", "c") for day in (1, 2, 3)]
    assert in_causal_order(events[::-1], [(first, second), (second, first), (second, third)]) == events
