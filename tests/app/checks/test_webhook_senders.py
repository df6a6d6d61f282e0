"""Several senders post to one webhook route. Their events and versions stay apart, or the app is refused."""

import json
import re
from collections import Counter
from uuid import UUID

import azure.functions as func
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel

from shared import BodyField, Header, Versions
from shared.app import Adapters, DeclarationError, IdempotentApp, Runtime, declarations_of
from shared.app.key_changes.changes import KEYS, compare_keys
from shared.app.key_changes.records import key_records
from shared.stores.memory import MemoryStore
from shared.testing import Harness
from shared.transports import webhooks

ROUTE = "hooks/{carrier}"
GUID = "0B6F3C52-8F0E-4C7A-9D41-6A2E5F7C1B90"
EVENT = {"id": "e1", "locker": "L1", "parcel": 100, "label": GUID, "revision": 5}


class Event(BaseModel):
    id: str
    locker: str
    parcel: int | str
    label: UUID
    revision: int


def parsed(delivery):
    return Event.model_validate_json(delivery.body)


def by(entity):
    return Versions("revision", entity=entity)


def lockers(takes=None, *, route=ROUTE, kind="on_webhook", strict=True, **options):
    """Return an app that stores each event under its key. With `takes`, the handler has a `carrier` of that type."""
    app = IdempotentApp(database="lockers", strict=strict)
    defaults = {"container": app.container("lockers", partition_key="/key"), "partition": "locker", "identity": "id"}

    async def note(event: Event, work) -> None:
        work.create({"id": work.origin.key.digest, "event": event.id, "carrier": work.delivery.properties["carrier"]})

    async def note_carrier(event: Event, work, carrier: takes) -> None:
        work.create({"id": work.origin.key.digest, "event": event.id, "carrier": repr(carrier)})

    getattr(app, kind)(route, function_name="note", **defaults | options)(note_carrier if takes else note)
    return app


def refusal(*arguments, **options):
    try:
        lockers(*arguments, **options).get_functions()
    except DeclarationError as error:
        return str(error)
    return None


def prescribed(text):
    """Evaluate the option that an error prescribes."""
    return eval(f"dict({re.search('`(.*?)`', text)[1]})", {"BodyField": BodyField})  # noqa: S307


async def stored_by(app, *requests):
    harness = Harness(app)
    for carrier, fields in requests:
        assert (await harness.request("POST", f"hooks/{carrier}", EVENT | fields)).status_code == 204
    assert harness.rejected() == []
    return await harness.documents("lockers")


async def is_processed(app, store, **fields):
    """Post an event to one deployment of an app. The store outlives it."""
    runtime = Runtime(app, {}, Adapters(store=lambda _: store))
    body = json.dumps(EVENT | fields).encode()
    request = func.HttpRequest("POST", "/api/hooks/post", body=body, route_params={"carrier": "post"})
    before = len(await store.find("L1", {"carrier": "post"}, limit=10))
    assert (await webhooks.consume(runtime.consumers[ROUTE], request)).status_code == 204
    return len(await store.find("L1", {"carrier": "post"}, limit=10)) > before


COPIES, STALE = "would count as copies", "dropped as stale"
APART = ("carrier", "id")
CASES = {
    "the handler takes a parameter that the key lacks": ({"takes": str}, COPIES),
    "a selector reads no parameter": ({"takes": str, "identity": Header("X-Id")}, COPIES),
    "the handler does not take it": ({}, None),
    "identity= names it": ({"takes": str, "identity": APART}, None),
    "partition= names it": ({"takes": str, "partition": "carrier"}, None),
    "identity= has a function": ({"takes": str, "identity": ("id", lambda _: "x")}, None),
    "partition= is a function": ({"takes": str, "partition": lambda _: "x"}, None),
    "events have their own source": ({"takes": str, "identity": None}, None),
    "the counter lacks a parameter": ({"identity": APART, "versions": by("parcel")}, STALE),
    "the partition is the entity": ({"versions": by("locker")}, STALE),
    "so do events with their own source": ({"identity": None, "versions": by("parcel")}, STALE),
    "a tuple lacks it": ({"versions": by(("locker", BodyField("parcel")))}, STALE),
    "a selector gives the partition": ({"partition": BodyField("locker"), "versions": by("parcel")}, STALE),
    "it lacks the second": ({"route": ROUTE + "/{depot}", "versions": by(("carrier", "parcel"))}, "differ in depot,"),
    "entity= names it": ({"versions": by(("carrier", "parcel"))}, None),
    "the counter's partition names it": ({"partition": "carrier", "versions": by("parcel")}, None),
    "entity= is a function": ({"versions": by(lambda _: "x")}, None),
    "the counter's partition is a function": ({"partition": lambda _: "x", "versions": by("parcel")}, None),
    "the route has no parameter": ({"route": "hooks", "versions": by("parcel")}, None),
    "a request is no event": ({"takes": str, "kind": "on_http", "versions": by("parcel")}, None),
}


@pytest.mark.parametrize(("options", "cause"), CASES.values(), ids=CASES)
def test_a_declaration_under_which_senders_collide_is_refused(options, cause):
    text = refusal(**options)
    assert cause in text if cause else text is None


NAMES = st.sampled_from(["a", "b", "a,b", "b,c", "c", "7"])
REQUESTS = st.lists(st.tuples(NAMES, NAMES, st.integers(1, 3)), max_size=8, unique=True)


@given(REQUESTS, st.sampled_from(["parcel", BodyField("parcel")]))
async def test_with_the_prescribed_options_each_sender_has_its_own_ids_and_versions(requests, entity):
    options = prescribed(refusal(str))
    options["versions"] = by(**prescribed(refusal(str, versions=by(entity), **options)))
    sent, expected, latest, numbers = [], [], Counter(), Counter()
    for carrier, parcel, revision in requests:
        numbers[carrier] += 1
        id = f"e{numbers[carrier]}"
        spelling = 7 if (parcel, revision) == ("7", 1) else parcel
        sent.append((carrier, {"id": id, "parcel": spelling, "revision": revision}))
        if revision > latest[carrier, parcel]:
            latest[carrier, parcel] = revision
            expected.append((repr(carrier), id))

    stored = await stored_by(lockers(str, **options), *sent, *sent)

    assert sorted((document["carrier"], document["event"]) for document in stored) == sorted(expected)


@pytest.mark.filterwarnings("ignore::shared.testing.report.LikelyMistakeWarning")
async def test_reading_the_properties_instead_of_taking_the_parameter_keeps_the_keys():
    assert "read work.delivery.properties instead" in refusal(str)
    [taken] = await stored_by(lockers(str, strict=False), ("post", {}))
    [read] = await stored_by(lockers(), ("post", {}))
    assert read["id"] == taken["id"]


@pytest.mark.parametrize("options", [{"identity": APART}, {"partition": "carrier"}])
async def test_taking_a_parameter_as_text_changes_no_key(options):
    before, after = lockers(**options), lockers(str, **options)
    [[old], [new]] = [await stored_by(app, ("Post", {})) for app in (before, after)]
    assert (new["key"], new["id"]) == (old["key"], old["id"])
    assert changes(before, after) == []


def changes(before, after):
    recorded = {KEYS: key_records(declarations_of(before))}
    return [change.part for change in compare_keys(declarations_of(after), recorded).changes]


def test_the_key_check_notices_a_type_that_converts_a_parameter():
    options = {"identity": APART, "versions": by(("carrier", "parcel"))}
    assert changes(lockers(**options), lockers(UUID, **options)) == ["identity", "versions entity"]


@pytest.mark.parametrize("entity", ["parcel", ("parcel", "carrier"), ("carrier", "label"), ("carrier", "parcel", "id")])
def test_the_key_check_notices_other_parts_of_an_entity(entity):
    before = lockers(versions=by(("carrier", "parcel")))
    assert changes(before, lockers(versions=by(entity), strict=False)) == ["versions entity"]


AS_STR = "with a function that returns its parsed value as a str"


@pytest.mark.parametrize(
    ("entity", "advice", "remedy"),
    [
        ("parcel", f"replace 'parcel' in the entity= of note {AS_STR}", lambda each: str(parsed(each).parcel)),
        ("label", f"replace 'label' in the entity= of note {AS_STR}", lambda each: str(parsed(each).label)),
        (BodyField("parcel"), "with a function that only calls it", lambda each: BodyField("parcel")(each)),
        ("locker", 'pass entity=lambda _: "" to note', lambda _: ""),
        (("id", "parcel"), "replace 'parcel' in", ("id", lambda each: str(parsed(each).parcel))),
    ],
    ids=["a number", "a UUID in capitals", "a selector", "the partition", "a tuple"],
)
async def test_the_function_that_states_the_intent_keeps_keys_and_counters(entity, advice, remedy):
    options = {"identity": ("id", "revision")}
    assert advice in refusal(versions=by(entity), **options)
    store, after = MemoryStore("/key"), lockers(versions=by(remedy), **options)
    assert await is_processed(lockers(versions=by(entity), strict=False, **options), store, revision=5)

    assert [await is_processed(after, store, revision=number) for number in (5, 4, 6)] == [False, False, True]


@pytest.mark.parametrize(
    ("text", "stored", "parked"), [(GUID.lower(), [repr(UUID(GUID))], []), (GUID, [], ["Malformed"])]
)
async def test_another_spelling_of_a_typed_partition_is_parked(text, stored, parked):
    harness = Harness(lockers(UUID, partition="carrier"))
    assert (await harness.request("POST", f"hooks/{text}", EVENT)).status_code == 204
    assert [document["carrier"] for document in await harness.documents("lockers")] == stored
    assert [message.reason for message in harness.rejected()] == parked


async def test_two_spellings_of_a_typed_sender_have_one_key():
    stored = await stored_by(lockers(UUID, identity=APART), (GUID, {}), (GUID.lower(), {}))
    assert [document["carrier"] for document in stored] == [repr(UUID(GUID))]


async def test_a_header_can_be_a_part_of_an_entity():
    harness = Harness(lockers(versions=by(("carrier", Header("X-Depot")))))
    for id, depot, revision in (("e1", "north", 2), ("e2", "south", 1), ("e3", "north", 1)):
        await harness.request(
            "POST", "hooks/post", EVENT | {"id": id, "revision": revision}, headers={"X-Depot": depot}
        )
    assert sorted(document["event"] for document in await harness.documents("lockers")) == ["e1", "e2"]
