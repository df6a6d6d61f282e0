"""`store.find` leaves nothing out unless it is asked to, and a document cannot stop its container's change feed."""

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Effect, Processed, Reason, TooLarge
from shared.idempotency.errors import Unstorable
from shared.testing import Harness


@pytest.fixture
async def library():
    """A harness with 1,200 books, and their container. Each queue counts them in another kind of handler."""
    app = IdempotentApp(database="library", strict=True)
    books = app.container("books", partition_key="/branch")

    @app.on_queue("async", container=books, partition=lambda _: "office")
    async def count(options: dict, work):
        return len(await books.store.find("north", {}, **options))

    @app.on_queue("sync", container=books, partition=lambda _: "office")
    def count_in_a_thread(options: dict, work):
        return len(books.store.find("north", {}, **options))

    harness = Harness(app)
    await harness.seed("books", "north", *({"id": f"b{number}"} for number in range(1200)))
    return harness, books


async def test_a_function_gets_all_documents_unless_it_asks_for_a_few(library):
    harness, books = library

    async def count(**options):
        return len(await harness.call(lambda: books.store.find("north", {}, **options)))

    assert [await count(), await count(limit=999), await count(limit=1200)] == [1200, 999, 1200]
    with pytest.raises(TooLarge, match="Omit `limit`"):
        await count(limit=1000)


async def test_a_handler_gets_all_documents_unless_it_asks_for_a_few(library):
    harness, _ = library
    for queue in ("async", "sync"):
        assert await harness.send(queue, {}) == Processed(1200)
        assert await harness.send(queue, {"limit": 7}) == Processed(7)
        assert (await harness.send(queue, {"limit": 1199})).reason is Reason.TOO_LARGE


def nested(levels):
    """Return a document of this many levels, including itself."""
    value = []
    for _ in range(levels - 2):
        value = [value]
    return {"id": "form", "fields": value}


def forms(*, has_relay, result=None):
    app = IdempotentApp(database="office", strict=True)
    container = app.container("forms", partition_key="/team")
    publishes = [app.queue("notices")] if has_relay else []

    @app.on_queue("forms", container=container, partition=lambda _: "t")
    async def keep(form: dict, work):
        work.upsert(form)

    effects = [Effect(name="fetch")]

    @app.on_queue("fetches", container=container, partition=lambda _: "t", publishes=publishes, effects=effects)
    async def fetch(message: dict, work):
        await work.effect("fetch", str, request=message)

    return Harness(app, effects={"fetch": result})


@pytest.mark.parametrize(("has_relay", "levels", "is_stored"), [(True, 60, True), (True, 61, False), (False, 61, True)])
async def test_a_container_with_a_relay_takes_60_levels(has_relay, levels, is_stored):
    harness = forms(has_relay=has_relay)
    outcome = await harness.send("forms", nested(levels))
    assert (isinstance(outcome, Processed), bool(await harness.documents("forms"))) == (is_stored, is_stored)


async def test_a_deep_document_cannot_be_seeded():
    with pytest.raises(Unstorable, match="JSON text"):
        await forms(has_relay=True).seed("forms", "t", nested(61))


async def test_the_deepest_result_of_a_call_fits_into_its_marker():
    assert await forms(has_relay=True, result=nested(56)).send("fetches", {}) == Processed(None)


async def test_a_call_with_a_deeper_result_is_not_forgotten():
    harness = forms(has_relay=True, result=nested(57))
    with pytest.raises(TypeError, match=r"56 levels.*effects resolve"):
        await harness.send("fetches", {}, message_id="m1")
    assert len(harness.calls("fetch")) == 1
