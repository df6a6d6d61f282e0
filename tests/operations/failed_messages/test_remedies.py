"""The commands that are advised for a consumer's failed messages, by their reason, their age and the app's code."""

import json
from dataclasses import replace
from datetime import timedelta
from unittest.mock import patch

import pytest
from pydantic import BaseModel

from shared.app import IdempotentApp, Topology
from shared.idempotency import (
    Delivery,
    Effect,
    Malformed,
    Reason,
    Refused,
    SystemProperty,
    TransientFailure,
    UnitOfWork,
    Versions,
)
from shared.idempotency.diagnostics.description import Code, Description
from shared.idempotency.ordering.session_changes import give_up_first
from shared.idempotency.ordering.session_documents import address_of
from shared.operations.commands import Action, Command, Filters, Part
from shared.operations.failed_messages import causes
from shared.operations.failed_messages.grouping import exact_filters, for_group
from shared.operations.failed_messages.identification import is_ignored, salvaged_key
from shared.operations.failed_messages.remedies.commands import completed
from shared.operations.next_steps import OUT_OF_ORDER, Step
from shared.stores.memory import MemoryStore
from tests.operations.failed_messages.desk import BEYOND_RETENTION, DISCARD, READ, SAVE, Desk, outline

app = IdempotentApp(database="shop", topology=Topology())


class Order(BaseModel):
    customer: str
    reference: str = "r"
    number: int = 1


async def place(order: Order, work: UnitOfWork) -> None:
    work.upsert({"id": "order"})


async def decline(order: Order, work: UnitOfWork) -> None:
    async def charge(key):
        raise Refused("The card was declined.")

    await work.effect("charge", charge, request={})


def own(name):
    return {"function_name": name, "container": app.container(name, partition_key="/customer"), "partition": "customer"}


def id_and_branch(delivery):
    return json.loads(delivery.body).get("branch") or delivery.message_id


BROKERS_TIME = Versions(lambda delivery: delivery.enqueued_at, entity="customer")
app.on_queue("orders", **own("orders"))(place)
app.on_queue("charged", effects=[Effect(name="charge")], **own("charged"))(decline)
app.on_queue("lined", sessions=True, **own("lined"))(place)
app.on_queue("referenced", identity="reference", **own("referenced"))(place)
app.on_queue("branches", identity=id_and_branch, **own("branches"))(place)
app.on_queue("numbered", identity=SystemProperty("x-opt-sequence-number"), **own("numbered"))(place)
app.on_queue("counted", versions=Versions("number", entity="customer"), **own("counted"))(place)
app.on_queue("clocked", versions=BROKERS_TIME, **own("clocked"))(place)
app.on_queue("typed", subject="Placed", ignore="Ping", **own("typed"))(place)
app.on_queue("new", renamed_from="old", name="renamed", **own("new"))(place)
app.on_event_hub("doors", name="audit", consumer_group="audit", **own("doors"))(place)

ORDER = b'{"customer": "c"}'
INVALID = b'{"customer": "c", "reference": "r", "number": "x"}'
MISMATCH = Reason.FINGERPRINT_MISMATCH
OLD = {"age": BEYOND_RETENTION}
YESTERDAY = {"age": timedelta(days=1)}
AT_POSITION = {"fields": {"system_properties": {"x-opt-sequence-number": 7}}}
REUSED_VERSION = {"description": Description("Reused.", Code.REUSED_VERSION)}
FAR_FUTURE = {"description": Description("Far ahead.", Code.FAR_FUTURE_VERSION)}
NEW_ID = "resubmit --new-id ID (irreversible)"
NEW_BODY = "resubmit --body FILE"


@pytest.fixture
def desk():
    return Desk(app)


CASES = {
    "invalid": ("orders", Reason.MALFORMED, INVALID, {}, [NEW_BODY, DISCARD]),
    "valid for this code": ("orders", Reason.MALFORMED, ORDER, {}, ["resubmit", NEW_BODY, DISCARD]),
    "an id for this code": ("orders", Reason.NO_STABLE_KEY, ORDER, {}, ["resubmit"]),
    "no id": ("orders", Reason.NO_STABLE_KEY, ORDER, {"fields": {"message_id": None}}, ["resubmit", NEW_ID, DISCARD]),
    "no id in the body either": (
        "branches",
        Reason.NO_STABLE_KEY,
        ORDER,
        {"fields": {"message_id": None}},
        ["resubmit", "resubmit --body FILE --new-id ID (irreversible)", DISCARD],
    ),
    "an id that differs from its body": ("orders", Reason.IDENTITY_MISMATCH, ORDER, {}, [NEW_BODY]),
    "a reused id": ("orders", MISMATCH, ORDER, {}, [READ, NEW_ID, DISCARD]),
    "a reused id that cannot be edited": ("numbered", MISMATCH, ORDER, AT_POSITION, [SAVE, DISCARD]),
    "a reused version": ("counted", MISMATCH, ORDER, REUSED_VERSION, [READ, f"{NEW_BODY} (irreversible)", DISCARD]),
    "a reused version that cannot be edited": ("clocked", MISMATCH, ORDER, REUSED_VERSION, [SAVE, DISCARD]),
    "a version in the far future": (
        "counted",
        Reason.REFUSED,
        ORDER,
        FAR_FUTURE,
        [f"{NEW_BODY} (irreversible)", "resubmit", DISCARD],
    ),
    "old": ("orders", Reason.REFUSED, ORDER, OLD, [READ, "resubmit --beyond-retention (irreversible)"]),
    "old and too large": ("orders", Reason.TOO_LARGE, b" " * 2**21, OLD, [SAVE, DISCARD]),
    "edited before": ("orders", Reason.REFUSED, ORDER, {"was_edited": True}, [DISCARD, "resubmit"]),
    "edited before and too large": ("orders", Reason.TOO_LARGE, b" " * 2**21, {"was_edited": True}, [SAVE, DISCARD]),
    "a risk": ("clocked", Reason.REFUSED, ORDER, YESTERDAY, ["resubmit", "resubmit --accept-risk overwrite"]),
    "a risk behind a check": (
        "clocked",
        Reason.REFUSED,
        ORDER,
        OLD,
        [
            READ,
            "resubmit --beyond-retention (irreversible)",
            "resubmit --beyond-retention --accept-risk overwrite (irreversible)",
        ],
    ),
    "a risk that an edit need not have": ("clocked", Reason.IDENTITY_MISMATCH, ORDER, YESTERDAY, [NEW_BODY]),
    "a renamed queue": ("old", Reason.REFUSED, ORDER, {}, ["resubmit --consumer old --to renamed"]),
}


@pytest.mark.parametrize(("consumer", "reason", "body", "details", "expected"), CASES.values(), ids=CASES)
async def test_the_advised_commands(desk, consumer, reason, body, details, expected):
    message = desk.fail(consumer, reason, body, **details)
    assert outline(await desk.advise(message)) == expected


@pytest.mark.parametrize(
    "removed", ["gone", "doors/audit"], ids=["another queue was renamed", "another reader of its hub"]
)
async def test_only_the_operator_names_the_successor_of_a_removed_consumer(desk, removed):
    desk.command = "parked"
    step = await desk.advise(desk.fail(removed, Reason.REFUSED, ORDER))
    assert outline(step) == ["resubmit", f"resubmit --consumer {removed} --to CONSUMER", DISCARD]


async def test_the_advice_for_a_reused_id_names_the_first_message(desk):
    await desk.services.consumers["orders"].consumer.consume(Delivery(source="orders", message_id="m", body=ORDER))
    step = await desk.advise(desk.fail("orders", MISMATCH, b'{"customer": "c", "number": 2}'))
    assert step.facts.startswith("A message with this id was processed at")


async def test_a_message_that_was_given_up_is_to_be_discarded(desk):
    message = desk.fail("lined", Reason.REFUSED, INVALID, fields={"session_id": "s"})
    consumer = desk.services.consumers["lined"].consumer
    await consumer.consume(message.delivery)
    await give_up_first(consumer.store, address_of("lined", "c", "s"), "m", desk.clock.now())

    assert outline(await desk.advise(message)) == [DISCARD]


async def test_a_message_is_not_called_given_up_while_its_session_cannot_be_read(desk):
    message = desk.fail("lined", Reason.REFUSED, ORDER, fields={"session_id": "s"})
    with patch.object(MemoryStore, "read_across", side_effect=TransientFailure("The store is down.")):
        assert outline(await desk.advise(message)) == ["resubmit"]


async def test_one_command_lifts_the_refusals_of_several_messages(desk):
    steps = []
    for id in ("m1", "m2"):
        message = desk.fail("charged", Reason.REFUSED, ORDER, fields={"message_id": id})
        await desk.services.consumers["charged"].consumer.consume(message.delivery)
        steps.append(await desk.advise(message))

    command = for_group(steps, 2).command
    assert (command.action, len(command.names)) == (Action.LIFT, 2)


@pytest.mark.parametrize(
    ("reason", "may_be_overtaken", "only_clears", "is_warned"),
    [
        (Reason.REFUSED, False, False, False),
        (Reason.REFUSED, True, False, True),
        (Reason.BLOCKED, False, False, True),
        (Reason.BLOCKED, False, True, False),
    ],
)
def test_a_copy_that_may_arrive_out_of_order_is_warned_of(desk, reason, may_be_overtaken, only_clears, is_warned):
    message = desk.fail("lined", reason, ORDER, may_be_overtaken=may_be_overtaken)
    step = completed(Step("Resubmit it.", Command(Action.RESUBMIT), only_clears=only_clears), desk, message.failed)
    assert (OUT_OF_ORDER in step.advice) == is_warned


@pytest.mark.parametrize(
    ("options", "takes_many"),
    [({}, True), ({"edits": (Part.BODY,)}, False), ({"beyond_retention": True}, False), ({"to": "orders"}, False)],
)
def test_only_a_plain_resubmission_is_advised_for_many_messages(desk, options, takes_many):
    message = desk.fail("gone", Reason.REFUSED, ORDER)
    step = completed(Step("Resubmit it.", Command(Action.RESUBMIT, **options)), desk, message.failed)
    assert step.takes_many == takes_many


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (Command(Action.RESUBMIT), "dead-letters resubmit a b --why REASON"),
        (Command(Action.RESUBMIT, beyond_retention=True), "dead-letters show a"),
        (Command(Action.DISCARD_MESSAGE), "dead-letters show a"),
        (Command(Action.DISCARD_OUTBOX), "outbox show a"),
    ],
)
def test_a_group_is_never_discarded_or_resubmitted_beyond_retention(command, expected):
    steps = [Step("Do it.", replace(command, names=(name,), source="dead-letters"), takes_many=True) for name in "ab"]
    assert " ".join(for_group(steps, 2).arguments) == expected


def test_a_step_that_names_no_item_is_the_same_for_a_group():
    step = Step("Look at the calls.", Command(Action.LIST_CALLS))
    assert for_group([step, step], 2) == step


@pytest.mark.parametrize(
    ("action", "names", "is_told"),
    [(Action.RESOLVE, "ab", True), (Action.RESOLVE, "aa", False), (Action.LIFT, "ab", False)],
)
def test_an_outcome_for_several_calls_must_be_true_of_each(action, names, is_told):
    steps = [Step("Do it.", Command(action, (name,)), takes_many=True) for name in names]
    assert ("Leave out each one" in for_group(steps, 2).advice) == is_told


@pytest.mark.parametrize(("reason", "cause"), [(Reason.REFUSED, ""), (Reason.FAILED, "=No.")])
def test_the_filter_for_exceptions_names_their_cause_even_if_there_is_no_other(desk, reason, cause):
    messages = [desk.fail("orders", reason, ORDER).failed for _ in range(2)]
    assert exact_filters(messages, messages) == Filters("orders", reason, cause)


@pytest.mark.parametrize(
    ("has_cause", "reason", "code"),
    [
        (causes.is_version_conflict, MISMATCH, Code.REUSED_VERSION),
        (causes.is_late_version_zero, Reason.REFUSED, Code.LATE_VERSION_ZERO),
        (causes.is_too_old_to_compare, Reason.REFUSED, Code.TOO_OLD_TO_COMPARE),
        (causes.is_far_future_version, Reason.REFUSED, Code.FAR_FUTURE_VERSION),
        (causes.ended_as_stale, Reason.UNACCOUNTED, Code.OVERTAKEN),
    ],
)
def test_a_special_cause_needs_both_its_reason_and_its_code(has_cause, reason, code):
    """A message keeps its description when the advice gives it the reason that it would get from today's code."""
    assert has_cause(reason, Description("No.", code))
    assert not has_cause(reason, Description("No."))
    assert not has_cause(Reason.MALFORMED, Description("No.", code))


@pytest.mark.parametrize(("rejection", "expected"), [(None, True), (Malformed("The envelope is invalid."), False)])
def test_a_message_of_an_ignored_type_is_not_ignored_if_it_cannot_be_read(desk, rejection, expected):
    delivery = Delivery(source="typed", message_id="m", body=ORDER, subject="Ping", rejection=rejection)
    assert is_ignored(desk.services.consumers["typed"], delivery) == expected


@pytest.mark.parametrize(("body", "identity"), [(INVALID, "r"), (ORDER, None)])
def test_a_key_is_salvaged_only_from_an_invalid_body(desk, body, identity):
    key = salvaged_key(desk.services.consumers["referenced"], Delivery(source="referenced", message_id="m", body=body))
    assert (key and key.text) == identity
