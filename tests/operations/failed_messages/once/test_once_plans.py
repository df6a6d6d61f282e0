"""What is advised, sent and refused for a `once` function's message, by its reason, its age and its key's marker."""

import json
from datetime import timedelta

import pytest

from shared.app import IdempotentApp
from shared.app.once.messages import ID_PROPERTY, SOURCE_PROPERTY
from shared.idempotency import Delivery, Marker, Reason, Uncertain
from shared.idempotency.keys.once_origin import APP, SOURCE
from shared.idempotency.markers.claims import Claim
from shared.idempotency.once import NO_FINGERPRINT
from shared.operations.commands import Action
from shared.operations.failed_messages.copies.edits import Edit
from shared.operations.failed_messages.copies.prediction import Advice
from shared.operations.failed_messages.grouping import for_group
from shared.operations.failed_messages.once import parked
from shared.operations.failed_messages.once.dead_letters import KeyStates, step_for_queue
from shared.operations.failed_messages.once.keys import keys_of
from shared.operations.failed_messages.once.outputs import freeing, repeats_outputs
from shared.operations.failed_messages.once.planner import Planner
from shared.operations.failed_messages.sources import once_queues
from shared.operations.risks import kinds_of
from tests.operations.failed_messages.desk import BEYOND_RETENTION, DISCARD, READ, SAVE, Desk, outline

app = IdempotentApp(strict=False)  # The commands must also serve a function whose id the host can replace.


def order_of(message):
    return json.loads(message.get_body())["order"]


def cents_of(message):
    return json.loads(message.get_body())["cents"]


def lacks_a_package(message):
    raise ImportError


def declare(name, trigger, identity=order_of, output=None, **options):
    def work(message): ...

    function = app.once(name, identity=identity, fingerprint=cents_of, in_doubt="stop", **options)(work)
    if trigger:
        app.function_name(name)(trigger(output(function) if output else function))


def bus(queue, data_type="binary"):
    return app.service_bus_queue_trigger("message", "Bus", queue, data_type=data_type)


def storage(queue, **options):
    return app.queue_trigger("message", queue, "Storage", **options)


RECEIPT = app.queue_output("$return", "receipts", "Storage")
declare("pay", bus("payments"))
declare("by_id", bus("ids"), lambda message: message.message_id)
declare("by_time", bus("times"), lambda message: message.enqueued_time_utc.isoformat())
declare("by_session", bus("sessions"), lambda message: message.partition_key or "none")
declare("text_id", bus("texts", "string"), lambda message: message.message_id)
declare("text_property", bus("properties", "string"), lambda message: message.application_properties["order"])
declare("broken", bus("slips"), lacks_a_package)
declare("label", storage("labels"))
declare("scan", storage("scans", data_type="binary"))
declare("repeats", storage("repeats"), output=RECEIPT, outputs="repeat")
declare("skips", storage("skips"), output=RECEIPT, outputs="skip")
declare("notify", app.service_bus_topic_trigger("message", "Bus", "news", "notify", data_type="binary"))
declare("helper", None)
app.get_functions()

MISMATCH = Reason.FINGERPRINT_MISMATCH
FREE, RUNNING, STOPPED, FINISHED = "free", "running", "stopped", "finished"


def payment(order="o-7", cents=500):
    return json.dumps({"order": order, "cents": cents}).encode()


PAYMENT = payment()


class OnceDesk(Desk):
    command = "parked"

    def source(self, function):
        return parked.source_of(self.services, function)

    def reading(self, function, delivery):
        return once_queues.read(self.services, self.source(function), delivery)

    async def message(self, function, reason, state=FREE, *, body=PAYMENT, first=PAYMENT, marker=None, **details):
        """Add a failed message, whose key is in `state` after a call for the body `first`."""
        fields = {"properties": {ID_PROPERTY: "m"}} | details.pop("fields", {})
        enqueued_at = self.clock.now() - details.get("age", timedelta())
        original = Delivery(source="", message_id="m", body=first, enqueued_at=enqueued_at)
        reading = self.reading(function, original)
        key = reading.key or "7" * 40

        if state != FREE:
            await self._store(function, key, state, reading.fingerprints or (NO_FINGERPRINT, None), marker or {})
        keys = frozenset() if reason == Reason.NO_STABLE_KEY else frozenset({key})
        return self.fail(function, reason, body, fields=fields, keys=keys, **details)

    async def plan(self, message, edit, *, is_parked=True):
        source = self.source(message.failed.consumer)
        _, prediction = await Planner(self.services, source, edit, False, is_parked).plan(message)
        return prediction

    async def _store(self, function, key, state, fingerprints, fields):
        now = self.clock.now()
        refusal = Uncertain("It has crashed.") if state == STOPPED else None
        marker = Marker(
            key=key,
            consumer=function,
            source="once",
            message_id="o-7",
            fingerprint=fingerprints[0],
            selected_fingerprint=fingerprints[1],
            attempt_id="first",
            delivery_attempt=1,
            processed_at=now,
            claim=None if state == FINISHED else Claim(until=now, refusal=refusal),
            **{"result": None} | fields,
        )
        keys = keys_of(self.services, function)
        partition, id = keys.place_of(key)
        await keys.store.commit(partition, keys.placement.with_marker(id, marker, ()))


@pytest.fixture
def desk():
    return OnceDesk(app)


OLD = {"age": BEYOND_RETENTION}
BEYOND = "resubmit --beyond-retention (irreversible)"
FREEING = "resolve --not-done --correct (irreversible)"
ADVICE = {
    "stopped": ("pay", Reason.UNCERTAIN, STOPPED, {}, ["list"]),
    "without its output": ("pay", Reason.UNACCOUNTED, FINISHED, {}, [READ, FREEING, DISCARD]),
    "old": ("pay", Reason.UNCERTAIN, FREE, OLD, [READ, BEYOND, DISCARD]),
    "old, without a queue": ("notify", Reason.UNCERTAIN, FREE, OLD, [SAVE, DISCARD]),
    "old, without an id": ("pay", Reason.NO_STABLE_KEY, FREE, OLD | {"body": b"{}"}, ["resubmit --body FILE", DISCARD]),
    "without an id": ("pay", Reason.NO_STABLE_KEY, FREE, {"body": b"{}"}, ["resubmit --body FILE", DISCARD]),
    "with an id for this code": ("pay", Reason.NO_STABLE_KEY, FREE, {}, ["resubmit"]),
    "a reused id": ("by_id", MISMATCH, FINISHED, {}, [READ, "resubmit --new-id ID (irreversible)", DISCARD]),
    "a reused id whose key is gone": ("notify", MISMATCH, FREE, {}, [SAVE, DISCARD]),
}


@pytest.mark.parametrize(("function", "reason", "state", "details", "expected"), ADVICE.values(), ids=ADVICE)
async def test_the_advised_commands(desk, function, reason, state, details, expected):
    message = await desk.message(function, reason, state, **details)
    assert outline(await desk.advise(message)) == expected


@pytest.mark.parametrize(
    ("function", "reason", "state", "advice"),
    [
        ("notify", MISMATCH, FINISHED, "give it its own id"),
        ("notify", MISMATCH, FREE, "only a message may do its work"),
        ("notify", Reason.UNCERTAIN, RUNNING, "only a message may do its work"),
        ("pay", Reason.MALFORMED, FREE, "This code accepts the content"),
        ("pay", Reason.REFUSED, FREE, "Remove the cause"),
    ],
)
async def test_the_same_command_comes_with_the_advice_for_its_case(desk, function, reason, state, advice):
    step = await desk.advise(await desk.message(function, reason, state))
    assert advice in " ".join(choice.advice for choice in step.choices)


@pytest.mark.parametrize(
    ("function", "parked_from", "key_from", "verdict"),
    [
        ("pay", "payments", "payments", None),
        ("pay", "invoices", "payments", "not ours"),
        ("pay", "payments", "invoices", "their key"),
        ("pay", "invoices", "refunds", "their key"),
        ("helper", None, "invoices", None),
    ],
)
async def test_another_app_is_blamed_only_for_a_message_or_a_key_from_its_source(
    desk, function, parked_from, key_from, verdict
):
    def source(queue):
        return desk.services.once_functions["pay"].source.replace("payments", queue)

    properties = {SOURCE_PROPERTY: source(parked_from)} if parked_from else {}
    marker = {"origin": {APP: "billing", SOURCE: source(key_from)}}
    message = await desk.message(function, MISMATCH, FINISHED, marker=marker, fields={"properties": properties})

    advice = (await desk.advise(message)).advice
    prediction = await desk.plan(message, Edit(body=payment("o-8")))

    assert ("billing holds its key" in advice) == (verdict == "their key")
    assert ("Repair it with that app's code" in advice) == (verdict == "not ours")
    assert ("Repair it with that app's code" in prediction.why) == (verdict == "not ours")


SENT, DONE, SKIPPED = Advice.SEND, Advice.DONE, Advice.SKIP
UNEDITED = Edit()
OTHER_AMOUNT = {"body": payment(cents=700)}
PARKED_PLANS = {
    "finished": ("pay", Reason.UNCERTAIN, FINISHED, {}, UNEDITED, DONE, []),
    "finished without its output": ("pay", Reason.UNACCOUNTED, FINISHED, {}, UNEDITED, SKIPPED, []),
    "running again after its key was freed": ("pay", Reason.UNACCOUNTED, RUNNING, {}, UNEDITED, SENT, []),
    "old": ("pay", Reason.UNCERTAIN, FREE, OLD, UNEDITED, SENT, ["duplicate"]),
    "old, with a key": ("pay", Reason.UNCERTAIN, RUNNING, OLD, UNEDITED, SENT, []),
    "unreadable only for this code": ("pay", Reason.NO_STABLE_KEY, FREE, {"body": b"{}"}, UNEDITED, SENT, []),
    "a mismatch": ("pay", MISMATCH, FINISHED, OTHER_AMOUNT, UNEDITED, SKIPPED, []),
    "a mismatch made equal": ("pay", MISMATCH, FINISHED, OTHER_AMOUNT, Edit(body=PAYMENT), SENT, []),
    "a mismatch with its own key": ("pay", MISMATCH, FINISHED, OTHER_AMOUNT, Edit(body=payment("o-8")), SENT, []),
    "a mismatch in another session": (
        "by_session",
        MISMATCH,
        FINISHED,
        {},
        Edit(partition_key="s"),
        SENT,
        ["duplicate"],
    ),
    "another key by itself": ("by_time", Reason.UNCERTAIN, RUNNING, {}, UNEDITED, SENT, ["duplicate"]),
    "another key by an edit": (
        "pay",
        Reason.UNCERTAIN,
        RUNNING,
        {},
        Edit(body=payment("o-8")),
        SENT,
        ["duplicate", "repeated-call"],
    ),
}
POISONED_PLANS = {
    "other content": ("label", Reason.FAILED, FINISHED, OTHER_AMOUNT, UNEDITED, SENT, []),
    "other content by an edit": ("label", Reason.FAILED, FINISHED, {}, Edit(**OTHER_AMOUNT), SKIPPED, []),
    "unreadable before and after an edit": ("label", Reason.FAILED, FREE, {"body": b"{"}, Edit(body=b"["), SKIPPED, []),
}


@pytest.mark.parametrize("case", [*PARKED_PLANS, *POISONED_PLANS])
async def test_whether_a_copy_is_sent_and_with_which_risks(desk, case):
    function, reason, state, details, edit, advice, risks = (PARKED_PLANS | POISONED_PLANS)[case]
    description = desk.reading(function, Delivery(source="", message_id="m", body=b"{}")).problem
    message = await desk.message(function, reason, state, description=description, **details)

    prediction = await desk.plan(message, edit, is_parked=case in PARKED_PLANS)

    assert (prediction.advice, sorted(kinds_of(prediction.risks))) == (advice, risks)


async def test_an_old_message_that_cannot_be_sent_is_not_told_to_go_beyond_retention(desk):
    message = await desk.message("label", Reason.FAILED, **OLD)
    prediction = await desk.plan(message, Edit(body=b"{"), is_parked=False)
    assert (prediction.advice, prediction.remedy) == (SKIPPED, None)


@pytest.mark.parametrize(
    ("function", "reason", "details", "expected"),
    [
        ("by_id", Reason.UNCERTAIN, {}, "m"),
        ("pay", Reason.UNCERTAIN, {}, None),
        ("pay", Reason.NO_STABLE_KEY, {"body": b"{}"}, "m"),
    ],
    ids=["the key is the id", "the key is in the body", "no key"],
)
async def test_a_row_of_an_earlier_release_keeps_its_id_unless_that_may_be_only_its_key(
    desk, function, reason, details, expected
):
    message = await desk.message(function, reason, fields={"properties": {}}, **details)
    assert parked.as_produced(desk.services, desk.source(function), message).delivery.message_id == expected


async def advise_on_dead_letter(desk, function, state=FREE, **details):
    message = await desk.message(function, Reason.FAILED, state, **details)
    states = KeyStates(desk.services, function)
    return await step_for_queue(desk.services, desk.source(function), message.failed, "Fix it.", states)


async def test_an_old_dead_letter_is_read_before_it_is_resubmitted(desk):
    assert outline(await advise_on_dead_letter(desk, "label", **OLD)) == [READ, BEYOND, DISCARD]


async def test_dead_letters_are_resubmitted_together_and_their_recorded_outputs_are_freed_together(desk):
    steps = [
        await advise_on_dead_letter(desk, "repeats", FINISHED, first=payment(order), marker={"result": "receipt"})
        for order in ("o-7", "o-8")
    ]
    assert outline(steps[0]) == ["resubmit", FREEING, DISCARD]

    resubmitting, resolving, _ = for_group(steps, 2).choices
    assert (len(resubmitting.command.names), len(resolving.command.names)) == (2, 2)


@pytest.mark.parametrize(
    ("state", "result", "action"), [(FINISHED, "receipt", Action.RESOLVE), (FINISHED, None, None), (FREE, None, None)]
)
async def test_freeing_a_key_is_advised_only_if_it_has_recorded_an_output(desk, state, result, action):
    message = await desk.message("repeats", Reason.FAILED, state, marker={"result": result})
    step = await freeing(desk.services, "repeats", message.failed.key)
    assert (step and step.action) == action


@pytest.mark.parametrize(("function", "expected"), [("repeats", True), ("skips", False), ("label", False)])
def test_a_copy_repeats_outputs_only_if_its_function_has_some_and_does_not_skip_them(desk, function, expected):
    assert repeats_outputs(desk.services, function) == expected


@pytest.mark.parametrize(("function", "is_blamed"), [("pay", True), ("broken", False)])
def test_a_message_is_not_blamed_for_a_fault_of_the_code(desk, function, is_blamed):
    reading = desk.reading(function, Delivery(source="", message_id="m", body=b"{}"))
    assert (reading.key, bool(reading.problem)) == (None, is_blamed)


@pytest.mark.parametrize(("function", "is_refused"), [("label", True), ("scan", False), ("text_id", False)])
def test_only_a_storage_queue_that_binds_text_needs_utf8(desk, function, is_refused):
    message = desk.fail(function, Reason.FAILED, b"\xff")
    assert bool(once_queues.why_unbound(desk.source(function), message)) == is_refused


@pytest.mark.parametrize(("new_body", "is_refused"), [(None, True), (PAYMENT, False)])
def test_text_that_is_not_base64_is_sent_only_with_a_new_body(desk, new_body, is_refused):
    message = desk.fail("label", Reason.MALFORMED, PAYMENT, description=once_queues.NOT_BASE64)
    assert bool(once_queues.why_unbound(desk.source("label"), message, new_body)) == is_refused


@pytest.mark.parametrize(
    ("function", "body", "identity"),
    [
        ("text_id", {"messageId": "inner"}, "inner"),
        ("text_id", {"messageId": ["inner"]}, "outer"),
        ("text_id", {"orderId": "inner"}, "outer"),
        ("text_property", {"applicationProperties": {"order": "inner"}}, "inner"),
        ("text_property", {"applicationProperties": "inner"}, "outer"),
        ("text_property", {"details": {"order": "inner"}}, "outer"),
    ],
)
def test_under_a_text_trigger_a_member_replaces_the_field_with_its_name_and_type(desk, function, body, identity):
    delivery = Delivery(source="", message_id="outer", body=json.dumps(body).encode(), properties={"order": "outer"})
    assert once_queues.key_of(desk.services, desk.source(function), delivery).text == identity
