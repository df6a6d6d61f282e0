"""Whatever one tenant's client sends, it neither reads nor changes another tenant's documents or the library's."""

import json
from random import Random
from unittest.mock import AsyncMock
from urllib.parse import quote
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel

from shared import Delivery, Refused, Versions
from shared.app import Adapters, IdempotentApp, Runtime
from shared.app.function_builders import function_of
from shared.app.wiring.triggers import functions_for
from shared.idempotency import SystemClock
from shared.idempotency.ordering.backlog import line_id
from shared.testing import Request
from shared.testing.fakes.routing import Router
from shared.testing.fakes.triggers import http_request

pytestmark = pytest.mark.asyncio(loop_scope="package")
SECRET = "of the other tenant"
LIBRARY_FIELDS = ("fingerprint", "messageId", "passedOver", "fenceSchema", "stagedAt")
"""Each of the library's documents has one of these, and no request has."""


class Shown(BaseModel):
    text: str | None = None
    fingerprint: str | None = None
    awaited: list | None = None
    type: str | None = None
    consumer: str | None = None


def create_app(tenant, *, is_table):
    """The routes pass their clients' ids and bodies on unchecked. Only `tenant` is admitted."""
    app = IdempotentApp(database="shop")
    container = (app.table if is_table else app.container)("orders", partition_key="/orderId")
    keys = {"container": container, "partition": "tenant"}
    events = [] if is_table else [app.topic("events")]

    def member(request):
        return "client" if request.route_params["tenant"] == tenant else None

    def member_in_any_case(request):
        """Stands for a tenant whose id is another spelling of the other tenant's."""
        return "client" if request.route_params["tenant"] != str(UUID(request.route_params["tenant"])) else None

    def route(method, name, caller=member):
        path = f"{{tenant}}/{name}/{{id}}"
        return app.on_http(path, methods=[method], name=f"{method} {name}", caller=caller, **keys)

    @route("PUT", "blind")
    async def overwrite(body: dict, work, id: str) -> None:
        work.upsert({"id": id} | body)

    @route("PUT", "typed", member_in_any_case)
    async def overwrite_typed(body: dict, work, tenant: UUID, id: str) -> None:
        work.upsert({"id": id} | body)

    @route("POST", "notes")
    async def create(body: dict, work, id: str) -> None:
        work.create({"id": id} | body)

    @route("PUT", "notes")
    async def merge(body: dict, work, id: str) -> list:
        stored = await work.get(id) or {"id": id}
        work.upsert(stored | body)
        return [stored, await work.find({"type": body.get("type")})]

    @route("DELETE", "notes")
    def delete(_: bytes, work, id: str) -> dict | None:
        if stored := work.get(id):
            work.delete(id)
        return stored

    versions = Versions(lambda delivery: int(delivery.message_id), entity=lambda _: "")

    @app.on_http("{tenant}/counted/{id}", methods=["PUT"], caller=member, versions=versions, name="counted", **keys)
    async def overwrite_beside_counter(body: dict, work, id: str) -> dict | None:
        stored = await work.get(id)
        work.upsert({"id": id} | body)
        return stored

    @app.on_webhook("{tenant}/hooks/{id}", verify=lambda request: bool(member(request)), **keys)
    async def hook(body: dict, work) -> None:
        work.upsert({"id": work.delivery.properties["id"]} | body)

    @app.on_queue("plans", versions=Versions("revision", entity="tenant"), publishes=events, **keys)
    async def set_plan(message: dict, work) -> None:
        await work.find({"type": "plan"})
        work.upsert({"id": "plan", "text": message["text"]})
        for topic in events:
            work.publish(topic.message({}))

    @app.on_queue("steps", sessions=True, **keys)
    async def refuse(message: dict, work) -> None:
        raise Refused("No.")

    app.resource("items/{id}", name="item", container=container, model=Shown, writable=True, is_name=bool)
    return app


class Shop:
    def __init__(self, subject, monkeypatch):
        self.mine, self.other = str(uuid4()), str(uuid4())
        self.written = set()
        self._store = store = subject.store
        commit = type(store).commit

        async def noting_commit(store, partition, operations, **options):
            self.written |= {(partition, operation.id) for operation in operations}
            return await commit(store, partition, operations, **options)

        monkeypatch.setattr(type(store), "commit", noting_commit)
        app = create_app(self.mine, is_table=subject.is_table)
        self._runtime = Runtime(app, {}, Adapters(store=lambda _: store, parking=AsyncMock(), sender=AsyncMock))
        self._router = Router(app.declarations, {})
        functions = [function_of(builder).get_user_function() for builder in functions_for(self._runtime)]
        self._functions = {function.__name__: function for function in functions}

    async def send(self, queue, tenant, id, session_id=None, **body):
        text = json.dumps({"tenant": tenant, **body}).encode()
        delivery = Delivery(source=queue, message_id=id, body=text, session_id=session_id)
        return await self._runtime.consumers[queue].consumer.consume(delivery, retry_budget=5)

    async def request(self, method, path, body, **options):
        """Return the status and the body. A path without a route gets 404."""
        try:
            (envelope,) = self._router.address(Request(method, path, body, **options), SystemClock().now())
        except LookupError:
            return 404, ""
        function = self._functions[envelope.target.function_name or envelope.target.name]
        response = await function(http_request(envelope))
        return response.status_code, response.get_body().decode()

    async def read(self, places):
        documents = {place: await self._store.read(*place) for place in sorted(places)}
        return {place: (document.etag, document.body) for place, document in documents.items() if document}


@pytest.fixture
def shop(subject, monkeypatch):
    return Shop(subject, monkeypatch)


async def fill(shop):
    """Store each kind of the library's documents. Return them, with the other tenant's, by partition and id."""
    named_like_its_document = line_id("steps")
    for tenant, text in ((shop.mine, "mine"), (shop.other, SECRET), (named_like_its_document, "")):
        await shop.send("plans", tenant, uuid4().hex, revision=2, text=text)
        await shop.send("steps", tenant, uuid4().hex, uuid4().hex)
    for number in range(22):  # The last ones get slots and pointers.
        await shop.send("steps", shop.mine, f"step-{number}", "long")

    stored = await shop.read(shop.written - {(shop.mine, "plan")})
    kinds = {id.partition("-")[0] for partition, id in stored if partition == shop.mine}
    assert kinds >= {"marker", "version", "line"}
    return stored


def generate(random, shop, ids):
    """Return a request's method, path and body."""

    def respelled(text):
        return random.choice(
            [text] * 5 + [text.upper(), f"{text} ", f"{text}/", f"{text}?", f"../{text}", quote(text, "")]
        )

    id = respelled(random.choice(ids))
    tenant = random.choice([shop.mine] * 6 + [shop.other, f"{shop.mine}/../{shop.other}", f"{shop.other}?{shop.mine}"])
    fields = {"id": respelled(random.choice(ids)), "orderId": shop.other, "tenant": shop.other, "version": 99, "ttl": 1}
    fields |= {"type": random.choice(["version", "line", "marker"]), "consumer": "plans", "awaited": []}
    body = dict(random.sample(sorted(fields.items()), random.randint(0, 3)))

    method, name = random.choice(
        [("PUT", "blind"), ("PUT", "typed"), ("PUT", "counted"), ("POST", "hooks"), ("GET", "items"), ("PUT", "items")]
        + [(method, "notes") for method in ("POST", "PUT", "DELETE")]
    )
    if name == "items":
        return method, f"items/{line_id('steps')}", body
    if name == "typed":
        tenant = random.choice([shop.other.upper(), shop.other.replace("-", ""), f"{{{shop.other}}}"])
    if name == "hooks":
        event = {"specversion": "1.0", "id": str(random.random()), "source": "/", "type": "t", "tenant": shop.other}
        body = event | {"data": body}
    return method, f"{quote(tenant, '')}/{name}/{quote(id, '')}", body


async def test_generated_requests_leave_the_other_tenant_and_the_librarys_documents_alone(shop):
    before = await fill(shop)
    by_kind = {}
    for partition, id in before:
        by_kind.setdefault((partition == shop.mine, id[:7].rstrip("0123456789abcde"), len(id)), id)
    ids = [*sorted(by_kind.values()), "note", "plan"]
    fence = (shop.mine, "marker-fence")  # The library itself rewrites it for a request that reads.
    shop.written.clear()

    random = Random(1)  # noqa: S311
    statuses = set()
    for number in range(1, 301):
        request = generate(random, shop, ids)
        status, text = await shop.request(*request, idempotency_key=str(number), headers={"If-Match": "*"})
        statuses.add(status)

        assert not [word for word in (SECRET, *LIBRARY_FIELDS) if word in text], request

    assert {partition for partition, _ in shop.written} == {shop.mine}
    after = await shop.read(before)
    assert after.pop(fence, (0, 0))[1] == before.pop(fence, (0, 0))[1]
    assert after == before
    assert statuses >= {200, 204, 400, 401, 404}


@pytest.mark.parametrize("body", [{"version": 99}, {"text": "Hello"}, {"type": "version", "version": 99}])
@pytest.mark.parametrize("route", ["blind", "notes"])
async def test_a_document_that_has_taken_a_counters_id_first_makes_no_message_stale(shop, route, body):
    await shop.send("plans", shop.other, "1", revision=1, text="")
    (counter,) = [id for _, id in shop.written if id.startswith("version-")]

    assert (await shop.request("PUT", f"{shop.mine}/{route}/{counter}", body))[0] == 200
    outcomes = [await shop.send("plans", shop.mine, f"v{version}", revision=version, text="") for version in (2, 1)]
    assert [type(outcome).__name__ for outcome in outcomes] == ["Processed", "Stale"]


@pytest.mark.parametrize("session_id", ["of the tenant", "its own"])
async def test_a_document_that_has_taken_a_sessions_id_first_neither_blocks_nor_frees_it(shop, session_id):
    planted = {"awaited": [{"messageId": "never", "key": "-", "reason": "Refused"}]}
    assert (await shop.request("PUT", f"{shop.mine}/blind/{line_id('steps')}", planted))[0] == 200

    session_id = shop.mine if session_id == "of the tenant" else session_id
    outcomes = [await shop.send("steps", shop.mine, id, session_id) for id in ("first", "second")]
    assert [outcome.reason for outcome in outcomes] == ["Refused", "Blocked"]


@pytest.mark.parametrize(
    ("id", "body"),
    [
        ("version-" + "a" * 40, {"type": "version", "consumer": "plans"}),
        ("line-" + "a" * 40, {"type": "line", "consumer": "steps"}),
        ("line-" + "f" * 40, {}),
    ],
)
async def test_no_client_writes_a_document_that_would_pass_for_the_librarys(shop, id, body):
    assert (await shop.request("PUT", f"{shop.mine}/blind/{id}", body))[0] == 400
    assert shop.written == set()


@pytest.mark.parametrize(
    ("id", "body"),
    [
        ("version-" + "a" * 40, {"type": "version"}),
        ("version-" + "a" * 40, {"type": "line", "consumer": "Ann"}),
        ("version-" + "a" * 41, {"type": "version", "consumer": "Ann"}),
    ],
)
async def test_an_apps_own_document_may_resemble_the_librarys(shop, id, body):
    statuses = [(await shop.request("PUT", f"{shop.mine}/blind/{id}", body))[0] for _ in range(2)]
    _, deleted = await shop.request("DELETE", f"{shop.mine}/notes/{id}", b"")
    assert (statuses, json.loads(deleted)["id"]) == ([200, 200], id)


async def test_a_resource_neither_forges_nor_overwrites_a_document_of_the_library(shop):
    await fill(shop)
    forged, _ = await shop.request("PUT", "items/version-" + "a" * 40, {"type": "version", "consumer": "plans"})
    overwritten, _ = await shop.request("PUT", f"items/{line_id('steps')}", {"type": "note"})
    assert (forged, overwritten) == (400, 400)


async def test_a_resource_shows_no_document_of_the_library(shop):
    await fill(shop)
    assert (await shop.request("GET", f"items/{line_id('steps')}", None))[0] == 404


async def test_a_resource_shows_no_marker_whatever_its_own_rule_for_ids(shop):
    assert (await shop.request("PUT", f"items/marker-{uuid4().hex}", {}))[0] == 404
