"""Tests that every store rejects data that is too large, could not be read back, or would be read back changed."""

from contextlib import nullcontext

import pytest

from shared.app import IdempotentApp, Runtime
from shared.idempotency import Create, TooLarge
from shared.idempotency.errors import Unstorable
from shared.stores.cosmos import CosmosStore

from . import assumes
from .closing import closing
from .conftest import Database, Subject
from .documents import body, commit, create, nested

pytestmark = pytest.mark.asyncio(loop_scope="package")


@assumes.commit_limits
async def test_a_hundred_operations_fit(subject: Subject) -> None:
    await commit(subject, *(create(str(number)) for number in range(100)))
    assert await body(subject, "99") == {"id": "99"}


async def test_a_hundred_and_one_operations_are_too_many(subject: Subject) -> None:
    """The limit of 100 operations per batch is checked before any request is sent."""
    with pytest.raises(TooLarge, match=r"101 operations.* 100"):
        await commit(subject, *(create(str(number)) for number in range(101)))
    assert subject.events == []
    assert await body(subject, "0") is None


@assumes.commit_limits
@pytest.mark.parametrize("letter", ["x", "é", "注", '"'])
async def test_the_largest_document_fits_and_more_does_not(subject: Subject, letter: str) -> None:
    """The document size limit applies to encoded bytes, not to characters."""
    room = subject.document_bytes - 2048
    width = 2 if letter == '"' else len(letter.encode())
    await commit(subject, create("small"), create("large", text=letter * (room // width)))
    assert await body(subject, "small") == {"id": "small"}
    subject.events.clear()
    with pytest.raises(TooLarge, match=r"measures \d+ bytes") as refused:
        await commit(subject, create("more", text=letter * (room // width + 2048)))
    assert letter * 10 not in refused.value.description
    assert subject.events == []


async def test_the_size_of_the_whole_commit_is_limited_too(subject: Subject) -> None:
    with pytest.raises(TooLarge, match=r"commit measures \d+ bytes"):
        await commit(subject, *(create(str(number), text="注" * 33_334) for number in range(21)))
    assert await body(subject, "0") is None


@assumes.commit_limits
async def test_partition_keys_are_limited_to_2048_bytes(subject: Subject) -> None:
    longest = "é" * 1024
    await subject.store.commit(longest, [create(subject.partition)])
    assert await subject.store.read(longest, subject.partition) is not None
    with pytest.raises(TooLarge, match="2049 bytes"):
        await subject.store.commit(longest + "x", [create("a")])
    with pytest.raises(TooLarge, match="2049 bytes"):
        await subject.store.read(longest + "x", "a")


@pytest.mark.parametrize("id", ["", "EUR/MWh", "a#b", "a?b", "a\\b", "é" * 512])
async def test_ids_that_could_not_be_read_back_are_refused(subject: Subject, id: str) -> None:
    """Cosmos DB would create documents with some of these ids, but could never read them."""
    with pytest.raises(ValueError, match="id"):
        await commit(subject, Create(id, {}))
    with pytest.raises(ValueError, match="id"):
        await subject.store.read(subject.partition, id)


@assumes.commit_limits
async def test_an_id_of_1023_bytes_can_be_read_back(subject: Subject) -> None:
    await commit(subject, create("x" * 1023))
    assert await body(subject, "x" * 1023)


@pytest.mark.parametrize(
    "operation",
    [
        Create("a", {"id": "b"}),
        Create("a", {"id": "a", "orderId": "elsewhere"}),
        Create("a", {"id": "a", "ttl": "soon"}),
        Create("a", {"id": "a", "_etag": "x"}),
        Create("a", {"id": "a", "n": 2**53 + 1}),
        Create("a", {"id": "a", "n": [float("nan")]}),
        Create("a", {"id": "a"}, 0),
        Create("a", {"id": "a"}, 2**31),
        Create("a", {"id": "a"}, 3600.0),  # type: ignore[arg-type]
        Create("a", {"id": "a"}, True),
    ],
)
async def test_a_document_that_would_not_be_read_back_unchanged_is_refused(subject: Subject, operation: Create) -> None:
    """The cases are a wrong id or partition key, a system field, an unstorable number and an invalid TTL."""
    with pytest.raises(ValueError, match=r"."):
        await commit(subject, create("before"), operation)
    assert subject.events == []
    assert await body(subject, "before") is None


@pytest.mark.parametrize("value", [{1: "x"}, {"x"}, b"x", object()])
async def test_a_non_json_value_is_refused_before_sending(subject: Subject, value: object) -> None:
    with pytest.raises(TypeError, match=r'at value .* Convert it .*model_dump\(mode="json", by_alias=True\)'):
        await commit(subject, create("a", value=value))
    assert subject.events == []


async def test_a_document_of_129_levels_is_stored_or_refused_for_its_depth(subject: Subject) -> None:
    """Only the database knows whether the document itself counts as one of its 128 levels."""
    refused_by_the_database = pytest.raises(Unstorable, match="nested too deeply")
    with refused_by_the_database if isinstance(subject.store, CosmosStore) else nullcontext():
        await commit(subject, nested("deep", levels=129))


@pytest.mark.parametrize(
    ("publishes", "levels", "is_stored"), [(True, 60, True), (True, 61, False), (False, 128, True)]
)
async def test_a_document_that_can_stop_the_relay_is_refused(
    database: Database, cosmos: Subject, publishes: bool, levels: int, is_stored: bool
) -> None:
    app = IdempotentApp(database="retail")
    orders = app.container("orders", partition_key="/orderId")

    @app.on_queue("in", container=orders, partition="orderId", publishes=[app.queue("out")] if publishes else [])
    async def handle(message: dict, work) -> None: ...

    async with closing(Runtime(app, {"CosmosConnection": database.server.connection_string})) as runtime:
        with nullcontext() if is_stored else pytest.raises(Unstorable, match="nested too deeply"):
            await runtime.stores["orders"].commit(cosmos.partition, [create("flat"), nested("deep", levels=levels)])

    assert len(await cosmos.store.read_many(cosmos.partition, ["flat", "deep"])) == 2 * is_stored


async def test_an_empty_commit_or_partition_key_is_refused(subject: Subject) -> None:
    with pytest.raises(ValueError, match="at least one"):
        await commit(subject)
    with pytest.raises(ValueError, match="partition"):
        await subject.store.commit("", [create("a")])
