"""Tests the reports about declarations under which Service Bus drops messages before the app sees them."""

import pytest

from shared.app import DeclarationError, IdempotentApp, Topology
from shared.app.key_changes.changes import KEYS, compare_keys
from shared.idempotency import BodyField, State, SystemProperty
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.operations.doctor import guarantees
from shared.operations.doctor.checks import run_check
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target

NO_DETECTION = {"duplicateDetectionHistoryTimeWindow": None}
LISTED = {"queues": {"in": {}}}
QUEUE, SUBSCRIPTION, HUB = ("on_queue", "in"), ("on_subscription", "in", "billing"), ("on_event_hub", "in")
BY_INVOICE, LATEST = {"identity": "invoice"}, {"latest_state": True}
PLACED, PAID = {"subject": "Placed", "identity": None}, {"subject": "Paid", **BY_INVOICE}


@pytest.fixture(autouse=True)
def forget_warnings():
    warn_once.cache_clear()


def app_with(source, *handlers, topology=None):
    """Return an app that has one handler for each set of options."""
    app = IdempotentApp(database="shop", topology=Topology.from_json(topology or {}))
    box = app.container("box", partition_key="/owner")
    decorator, *names = source
    for options in handlers:

        async def handle(message: dict, work): ...

        def state(message: dict) -> State:
            return State({"id": "state"}, version=message["revision"])

        handler = state if options.get("latest_state") else handle
        getattr(app, decorator)(*names, container=box, partition="owner", **options)(handler)
    return app


def logged(caplog):
    return [each.getMessage() for each in caplog.records if each.name.startswith("idempotency")]


async def doctor_notes(app):
    services = Services.of(app, Target("none", {}))
    lines = [str(await run_check(services, each)) for each in guarantees.checks(services)]
    return [line for line in lines if "compares only message ids" in line]


@pytest.mark.parametrize(
    ("source", "handlers", "subject"),
    [
        (QUEUE, [BY_INVOICE], "consumer in has identity=, but queue in"),
        (QUEUE, [LATEST], "consumer in has latest_state=, but queue in"),
        (QUEUE, [PLACED, PAID], "consumer in has identity=, but queue in"),
        (QUEUE, [PAID, PLACED], "consumer in has identity=, but queue in"),
        (SUBSCRIPTION, [BY_INVOICE], "consumer in/billing has identity=, but topic in"),
        (SUBSCRIPTION, [LATEST], "consumer in/billing has latest_state=, but topic in"),
    ],
)
async def test_only_doctor_notes_a_consumer_that_ignores_the_ids_that_detection_compares(
    source, handlers, subject, caplog
):
    app = app_with(source, *handlers, topology=LISTED if source is QUEUE else {})
    assert app.get_functions()
    assert logged(caplog) == []
    [note] = await doctor_notes(app)
    assert note.startswith(f"warn {subject} has duplicate detection: ")
    assert ("every subscriber" in note) == (source is SUBSCRIPTION)


async def test_several_consumers_share_one_note():
    app = app_with(QUEUE, BY_INVOICE, topology=LISTED)
    bills = app.container("bills", partition_key="/owner")

    @app.on_subscription("events", "billing", container=bills, partition="owner", **BY_INVOICE)
    async def bill(message: dict, work): ...

    [note] = await doctor_notes(app)
    assert "but queue in has" in note
    assert "but topic events has" in note


@pytest.mark.parametrize(
    ("source", "options", "topology"),
    [
        (QUEUE, {}, {}),
        (QUEUE, {"identity": None, "latest_state": False}, {}),
        (QUEUE, BY_INVOICE, {"queues": {"in": NO_DETECTION}}),
        (SUBSCRIPTION, LATEST, {"topics": {"in": NO_DETECTION}}),
        (HUB, BY_INVOICE, {"queues": {"in": {}}}),
    ],
)
async def test_there_is_no_note_without_such_an_option_or_without_detection(source, options, topology):
    assert await doctor_notes(app_with(source, options, topology=topology)) == []


@pytest.mark.parametrize(("source", "section"), [(QUEUE, "queues"), (SUBSCRIPTION, "topics")])
async def test_moving_to_a_new_entity_ends_the_note_and_keeps_the_keys(source, section):
    recorded = compare_keys(app_with(source, BY_INVOICE).declarations, {}).current
    decorator, _, *group = source
    topology = {section: {"new": NO_DETECTION}}
    moved = app_with((decorator, "new", *group), BY_INVOICE | {"renamed_from": "in"}, topology=topology)
    assert await doctor_notes(moved) == []
    assert compare_keys(moved.declarations, {KEYS: recorded}).changes == []


@pytest.mark.parametrize(
    ("handlers", "topology", "has_detection"),
    [
        ([BY_INVOICE], {}, False),
        ([LATEST], {}, False),
        ([PLACED, PAID], {}, False),
        ([{}], {}, True),
        ([BY_INVOICE], LISTED, True),
    ],
)
def test_a_new_queue_gets_no_detection_if_its_consumer_accepts_shared_ids(handlers, topology, has_detection):
    queue = app_with(QUEUE, *handlers, topology=topology).declarations.topology.queue("in")

    assert bool(queue.duplicate_detection_history_time_window) == has_detection
    assert queue.retention().duration.days == 28


async def test_doctor_has_no_finding_about_such_a_new_queue():
    services = Services.of(app_with(QUEUE, BY_INVOICE), Target("none", {}))
    assert list(guarantees.checks(services)) == []


@pytest.mark.parametrize("selector", [None, BodyField("type")])
@pytest.mark.parametrize("subject", ["order.*", ["Paid", "*"]])
@pytest.mark.parametrize("source", [QUEUE, SUBSCRIPTION, HUB])
def test_a_star_in_subject_is_refused(source, subject, selector):
    app = app_with(source, {"subject": subject}, {"subject": "Other", "subject_from": selector})
    with pytest.raises(DeclarationError, match=r"\*'\], but \* is not a wildcard"):
        app.get_functions()


def test_a_function_of_the_app_may_return_a_star():
    def shortened(delivery):
        return f"{delivery.subject.partition('.')[0]}.*"

    assert app_with(QUEUE, {"subject": "order.*"}, {"subject": "cart.*", "subject_from": shortened}).get_functions()


@pytest.mark.parametrize("pattern", ["*", "audit.*"])
def test_a_pattern_in_ignore_is_refused_if_the_rules_come_from_subject(pattern):
    app = app_with(SUBSCRIPTION, {"subject": "Placed"}, {"subject": "Paid", "ignore": ["Noted", pattern]})
    with pytest.raises(DeclarationError, match="acknowledged and lost"):
        app.get_functions()


@pytest.mark.parametrize(
    ("source", "options"),
    [
        (SUBSCRIPTION, {"subject": "Paid", "ignore": ["Noted"]}),
        (SUBSCRIPTION, {"subject": "Paid", "ignore": ["*"], "subject_from": SystemProperty("subject")}),
        (SUBSCRIPTION, {"ignore": ["audit.*"]}),
        (QUEUE, {"subject": "Paid", "ignore": ["*"]}),
    ],
)
def test_ignore_is_accepted_with_exact_names_or_without_generated_rules(source, options):
    assert app_with(source, options).get_functions()
