"""What an app has stored is found by the same value, wherever it runs and however it reads."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass, make_dataclass
from datetime import UTC, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from functools import partial
from itertools import count, product
from typing import Annotated, Any
from uuid import UUID, uuid4

import pytest
import pytest_asyncio
from hypothesis import example, given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, BeforeValidator, create_model

from local.cosmos.faults import Fault
from shared import Delivery, Processed, SyncUnitOfWork, TransientFailure, UnitOfWork
from shared.app import IdempotentApp, Runtime, declarations_of
from shared.app.wiring import running_app
from shared.parking.storage_account import KeyedAccount, connect
from shared.testing import Harness
from tests.support.clock import ManualClock

from .closing import closing

pytestmark = pytest.mark.asyncio(loop_scope="package")


class Tenant(Enum):
    ACME = "acme"


class Status(StrEnum):
    OPEN = "open"


class Floor(IntEnum):
    FIRST = 1


class Fee(Enum):
    FLAT = Decimal("1E+2")


class Message(BaseModel):
    """Each message has a value for every kind of partition key."""

    guest: UUID
    room: int
    tenant: Tenant = Tenant.ACME


KEYS = {
    "string": ("/guest", "guest"),
    "numeric": ("/room:number", "room"),
    "hierarchical": (["/tenant", "/room:number"], ("tenant", "room")),
}
"""The definition of each key, and the fields of the message that it is taken from."""
STORE_READERS = ["store in a handler", "store in a route"]
READERS = ["work.find", *STORE_READERS]
STYLES = ["async", "def"]

_ZONES = st.sampled_from([None, UTC, timezone(timedelta(hours=-3, minutes=-30))])
_DECIMALS = st.builds(Decimal.scaleb, st.sampled_from([0, 1, -10, 1999, 10**20]).map(Decimal), st.integers(-9, 9))
VALUES = [
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.floats(-1e15, 1e15) | st.sampled_from(["", 'a"é']),
    st.dates(),
    st.datetimes(timezones=_ZONES),
    st.times(timezones=_ZONES),
    st.uuids(),
    st.sampled_from([*Tenant, *Status, *Floor, *Fee]),
    _DECIMALS,
]


def as_model(fields):
    """An enum of decimals cannot read its own JSON without a validator."""
    types = {
        name: Annotated[Fee, BeforeValidator(read_fee)] if isinstance(value, Fee) else type(value)
        for name, value in fields.items()
    }
    return create_model("Stay", **{name: (kind, ...) for name, kind in types.items()})(**fields)


def read_fee(fee):
    return Decimal(fee) if isinstance(fee, str) else fee


DOCUMENTS = {
    "dict": dict,
    "model": as_model,
    "dataclass": lambda fields: make_dataclass("Stay", fields)(**fields),
}
_rooms = count()


class Hotel:
    """An app with a container, an async handler and a `def` handler for each kind of key."""

    def __init__(self, kind):
        self.app = IdempotentApp(database=uuid4().hex, strict=True)
        self.containers = {}
        self.send = None
        self._step = None
        declare = self.app.table if kind == "table" else partial(self.app.container, indexed=["/at/?", "/stay/at/?"])
        for key, (definition, _) in KEYS.items():
            self.containers[key] = declare(key + uuid4().hex, partition_key=definition)
            self._add_handlers(key)

    def _add_handlers(self, key):
        options = {"container": self.containers[key], "partition": KEYS[key][1]}

        @self.app.on_queue(f"{key}-async", function_name=f"{key}_async", **options)
        async def awaiting(message: Message, work: UnitOfWork) -> Any:
            reading = self._step(work)
            return ids_of(None if reading is None else await reading)

        @self.app.on_queue(f"{key}-def", function_name=f"{key}_def", **options)
        def blocking(message: Message, work: SyncUnitOfWork) -> Any:
            return ids_of(self._step(work))

    async def in_handler(self, place, style, step):
        """Call `step` with the unit of work of a message for `place`, and return the ids that it has read."""
        self._step = step
        outcome = await self.send(f"{place.key}-{style}", place.message.model_dump_json().encode())
        assert isinstance(outcome, Processed), outcome
        return outcome.result

    async def write(self, place, *documents):
        def create(work):
            for document in documents:
                work.create(document)

        await self.in_handler(place, "async", create)

    async def find(self, place, reader, style, where):
        if reader == "work.find":
            return await self.in_handler(place, style, lambda work: work.find(where))
        return await self.with_store(place, reader, style, lambda store: store.find(place.partition, where, limit=10))

    async def read(self, place, reader, style, id):
        return await self.with_store(place, reader, style, lambda store: store.read(place.partition, id))

    async def with_store(self, place, reader, style, step):
        def call(_work=None):
            return step(self.containers[place.key].store)

        if reader == "store in a handler":
            return await self.in_handler(place, style, call)
        return ids_of(await (call() if style == "async" else asyncio.to_thread(call)))


@dataclass
class Place:
    """A new partition."""

    key: str

    def __post_init__(self):
        self.message = Message(guest=uuid4(), room=next(_rooms))

    @property
    def partition(self):
        fields = KEYS[self.key][1]
        value_of = partial(getattr, self.message)
        return value_of(fields) if isinstance(fields, str) else tuple(map(value_of, fields))


def ids_of(found):
    documents = found if isinstance(found, list) else [found] if found else []
    return sorted(document["id"] if isinstance(document, dict) else document.id for document in documents)


@asynccontextmanager
async def running(hotel, environment):
    runtime = Runtime(hotel.app, environment)

    def send(queue, body):
        delivery = Delivery(source=queue, message_id=uuid4().hex, body=body)
        return runtime.consumers[queue].consumer.consume(delivery, retry_budget=0)

    hotel.send = send
    running_app.share(runtime)
    async with closing(runtime):
        yield


@asynccontextmanager
async def on_cosmos(database):
    hotel = Hotel("container")
    database.server._create(declarations_of(hotel.app).topology.to_json())
    async with running(hotel, {"CosmosConnection": database.server.connection_string}):
        yield hotel


@pytest_asyncio.fixture(scope="module", loop_scope="package", params=["cosmos", "table", "harness"])
async def hotel(request, database, storage):
    if request.param == "cosmos":
        async with on_cosmos(database) as hotel:
            yield hotel
    elif request.param == "table":
        hotel = Hotel("table")
        for table in hotel.containers.values():
            async with closing(connect(KeyedAccount(storage), table=table.name)) as clients:
                await clients.table.create_table()
        async with running(hotel, {"AzureWebJobsStorage": storage}):
            yield hotel
    else:
        hotel = Hotel("container")
        with Harness(hotel.app) as harness:
            hotel.send = harness.send
            yield hotel


@pytest.mark.parametrize("key", KEYS)
@settings(max_examples=4)
@given(values=st.tuples(*VALUES))
@example(values=(Decimal("1E+2"), Decimal("0E-8"), Fee.FLAT))
async def test_what_was_stored_is_found_by_the_same_value(hotel, key, values):
    place = Place(key)
    fields = {f"field{number}": value for number, value in enumerate(values)}
    wanted = [build({"id": form, **fields}) for form, build in DOCUMENTS.items()]
    await hotel.write(place, *wanted, dict.fromkeys(["id", *fields], "other"))

    for reader, style in product(READERS, STYLES):
        assert await hotel.find(place, reader, style, fields) == sorted(DOCUMENTS), (reader, style)


@pytest.mark.parametrize("key", KEYS)
async def test_a_document_is_read_by_the_values_of_its_partition(hotel, key):
    place = Place(key)
    await hotel.write(place, {"id": "wanted"})

    for reader, style in product(STORE_READERS, STYLES):
        assert await hotel.read(place, reader, style, "wanted") == ["wanted"], (reader, style)


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(
    ("amount", "equal", "different"),
    [
        ("100", ["100", "100.0", "1E+2", "1.0E+2", 100, 100.0], ["0100", "1E+3", 10]),
        ("19.99", ["19.99", "19.990", "19.99" + "0" * 16, 19.99], ["19.991", 19.990001]),
        ("1", ["1", 1], [True]),
        ("0.1000000000000000000001", ["0.1000000000000000000001"], [0.1]),
    ],
)
async def test_a_decimal_matches_an_equal_decimal_or_number(hotel, reader, amount, equal, different):
    place = Place("string")
    await hotel.write(place, *({"id": repr(stored), "amount": stored} for stored in equal + different))
    assert await hotel.find(place, reader, "async", {"amount": Decimal(amount)}) == sorted(map(repr, equal))


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize("style", STYLES)
async def test_a_value_without_a_stored_form_raises_and_names_its_field(hotel, reader, style):
    for value in (timedelta(days=1), b"secret", {"secret"}, Decimal("NaN"), [object()]):
        with pytest.raises(TypeError, match=r"cannot compare stay\.length") as raised:
            await hotel.find(Place("string"), reader, style, {"stay.length": value})
        assert "secret" not in str(raised.value)


@pytest.mark.parametrize("reader", STORE_READERS)
async def test_an_id_that_is_not_a_string_raises_and_names_the_remedy(hotel, reader):
    with pytest.raises(TypeError, match=r"not UUID\. Convert it with str"):
        await hotel.read(Place("string"), reader, "async", uuid4())


@pytest.mark.parametrize("reader", STORE_READERS)
@pytest.mark.parametrize("style", STYLES)
async def test_a_string_that_no_document_can_have_as_its_id_is_absent(hotel, reader, style):
    for id in ("", "a/b", "a#b", "\ud800", "\x00", "x" * 1023, "x" * 1024):
        assert await hotel.read(Place("string"), reader, style, id) == []


async def test_a_handlers_store_takes_any_limit(hotel):
    place = Place("string")
    await hotel.write(place, {"id": "wanted", "beds": 2}, {"id": "other", "beds": 1})

    def find(store):
        return store.find(place.partition, {"beds": 2}, limit=1001)

    assert await hotel.with_store(place, "store in a handler", "async", find) == ["wanted"]


@pytest.mark.parametrize("hotel", ["cosmos"], indirect=True)
@pytest.mark.parametrize("style", STYLES)
async def test_a_read_outside_a_handler_retries_for_three_seconds(hotel, database, style, monkeypatch):
    clock = ManualClock()
    monkeypatch.setattr(running_app, "SystemClock", lambda: clock)
    place = Place("numeric")
    throttle = partial(Fault, partition_key=place.partition, status=429, substatus=3200, retry_after_ms=900)

    await hotel.write(place, {"id": "wanted"})

    database.server.faults.add(throttle(times=2))
    assert await hotel.read(place, "store in a route", style, "wanted") == ["wanted"]
    database.server.faults.add(throttle(times=1))
    assert await hotel.find(place, "store in a route", style, {}) == ["wanted"]

    clock.slept.clear()
    database.server.faults.add(throttle(times=None))
    with pytest.raises(TransientFailure):
        await hotel.read(place, "store in a route", style, "wanted")
    assert clock.slept == [0.9] * 3
