"""`Harness` reaches plain routes, and the `once` functions that a test names in `deliver_to`."""

import asyncio
import functools
import json
from datetime import timedelta

import azure.functions as func
import pytest
from idempotent_consumers import Duplicate, Processed
from idempotent_consumers.app import Topology
from idempotent_consumers.testing import Harness, Request, verify

from .apps import bank, body, deposit

DELAY = timedelta(days=3)


def echo(req):
    return func.HttpResponse(json.dumps([req.method, dict(req.route_params), dict(req.params)]))


def route(app, function, template, name="plain", **options):
    app.function_name(name)(app.route(template, **options)(function))


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_route_reads_what_a_handler_has_committed(is_async):
    app, options = bank()
    app.on_queue("in", **options)(deposit)
    accounts = options["container"]

    def blocking(req):
        asyncio.run(asyncio.sleep(0))  # The worker gives it a thread without a loop.
        found = accounts.store.read(req.route_params["id"], "balance")
        return func.HttpResponse(str(found.body["cents"]), status_code=203)

    async def awaiting(req):
        found = await accounts.store.read(req.route_params["id"], "balance")
        return func.HttpResponse(str(found.body["cents"]), status_code=203)

    route(app, awaiting if is_async else blocking, "accounts/{id}")
    harness = Harness(app)
    await harness.send("in", body(5, "a b"))

    response = await harness.request("GET", "/api/accounts/a%20b")
    assert (response.status_code, response.json()) == (203, 5)


async def test_the_query_is_read_as_the_host_reads_it():
    app, _ = bank()
    route(app, echo, "items/{id:int}/{part?}")

    response = await Harness(app).request("delete", "Items/7?tag=a&Tag=b+c&after=")
    assert response.json() == ["DELETE", {"id": "7"}, {"tag": "a,b c"}]


async def test_a_route_without_a_template_has_its_functions_name():
    app, _ = bank()
    route(app, lambda req: "pong", None, name="ping")

    assert (await Harness(app).request("POST", "ping")).body == b"pong"


async def test_a_route_may_annotate_its_request_with_a_union():
    def ping(req: func.HttpRequest | None):
        return "pong"

    app, _ = bank()
    route(app, ping, "ping")

    assert (await Harness(app).request("GET", "ping")).body == b"pong"


async def test_an_empty_str_gives_200_as_under_microsofts_host():
    app, _ = bank()
    route(app, lambda req: "", "items")

    assert (await Harness(app).request("POST", "items")).status_code == 200


async def test_the_method_and_constraints_choose_the_route():
    app, _ = bank()
    route(app, lambda req: "read", "items/{id:int}", name="read", methods=["GET"])
    route(
        app,
        lambda req: func.HttpResponse(status_code=204),
        "items/{id:int}",
        name="remove",
        methods=[func.HttpMethod.DELETE],
    )
    harness = Harness(app)

    assert [(await harness.request(method, "items/1")).status_code for method in ("GET", "DELETE")] == [200, 204]
    for method, path in [("PUT", "items/1"), ("GET", "items/x")]:
        with pytest.raises(LookupError, match=r"no route for .* 'DELETE items/\{id:int\}'"):
            await harness.request(method, path)


async def test_a_generated_route_and_a_plain_one_take_turns_by_their_functions_names():
    app, options = bank()
    app.on_http("deposits", name="savings", function_name="add", **options)(deposit)
    route(app, echo, "{*path}")
    harness = Harness(app)

    assert (await harness.request("POST", "deposits", body(5))).json() == 5
    assert (await harness.request("POST", "a/b")).json()[1] == {"path": "a/b"}


async def test_a_once_route_replays_its_response():
    app, _ = bank()
    runs = []

    @app.route("orders", methods=["POST"])
    @app.once("order", identity=lambda req: req.headers["Idempotency-Key"], caller=None, in_doubt="repeat")
    def order(req: func.HttpRequest) -> func.HttpResponse:
        runs.append(req.get_json())
        return func.HttpResponse(str(len(runs)), status_code=201)

    harness = Harness(app)
    responses = [await harness.request("POST", "orders", {"n": 1}, idempotency_key=key) for key in "aab"]
    assert [(response.status_code, response.json()) for response in responses] == [(201, 1), (201, 1), (201, 2)]
    assert (await harness.request("POST", "orders", {"n": 2}, idempotency_key="a")).status_code == 422


def with_context(req, context): ...


def with_other_type(req: str): ...


async def connects(req):
    await asyncio.get_running_loop().create_connection(asyncio.Protocol)


@pytest.mark.parametrize(
    ("function", "error", "text"),
    [
        (lambda req: {}["missing"], KeyError, "missing"),
        (lambda req: {"a": 1}, TypeError, "returned a dict"),
        (lambda req: None, TypeError, "returned a NoneType"),
        (lambda: "", LookupError, "needs a parameter named req"),
        (with_context, LookupError, r"and not context\. Use Harness\.call"),
        (with_other_type, LookupError, r"takes a str\. Use Harness\.call"),
        (connects, RuntimeError, "Mock its client"),
    ],
)
async def test_a_route_that_cannot_respond_raises(function, error, text):
    app, _ = bank()
    route(app, function, "items")
    harness = Harness(app)

    with pytest.raises(error, match=text):
        await harness.request("GET", "items")


async def test_verify_says_that_it_reaches_no_plain_route():
    app, _ = bank()
    route(app, echo, "items")

    with pytest.raises(LookupError, match="verify does not"):
        await verify(app, [Request("GET", "items")])


class Shop:
    """Publishes each message of the queue `in` to `mails`, with a delay, and to `events`."""

    def __init__(self, **topology):
        self.app, self.options = bank(topology=Topology.from_json(topology))
        self.received = []
        self.failures = []
        mails = self.app.queue("mails")
        events = self.app.topic("events")

        @self.app.on_queue("in", **self.options, publishes=[mails, events])
        async def place(message: dict, work):
            work.publish(mails.message(message, delay=DELAY, session_id=message.get("session")))
            work.publish(events.message(message, subject=message.get("subject", "Placed")))

    def once(self, name, *decorators, is_async=False):
        def receive(message: func.ServiceBusMessage) -> None:
            if self.failures:
                raise self.failures.pop()
            self.received.append((name, json.loads(message.get_body())["cents"], message.delivery_count))

        async def receive_async(message: func.ServiceBusMessage) -> None:
            await asyncio.sleep(600)
            receive(message)

        protect = self.app.once(name, identity=lambda message: message.message_id, in_doubt="repeat")
        function = protect(receive_async if is_async else receive)
        for decorator in reversed([self.app.function_name(name), *decorators]):
            function = decorator(function)

    def queue(self, name="mails", **options):
        return self.app.service_bus_queue_trigger("message", "ServiceBusConnection", name, **options)

    def subscription(self, name, topic="events"):
        return self.app.service_bus_topic_trigger("message", "ServiceBusConnection", topic, name)


@pytest.mark.parametrize("is_async", [False, True])
async def test_only_named_functions_get_published_messages_at_their_time(is_async):
    shop = Shop()
    shop.once("mail", shop.queue(), is_async=is_async)
    shop.once("crm", shop.subscription("crm"))
    shop.once("unnamed", shop.subscription("unnamed"))
    harness = Harness(shop.app, deliver_to=["mail", "crm"])

    await harness.send("in", body(5))
    await harness.advance(DELAY - timedelta(seconds=1))
    assert shop.received == [("crm", 5, 1)]

    await harness.advance(timedelta(seconds=1))
    assert shop.received == [("crm", 5, 1), ("mail", 5, 1)]


async def test_a_failure_is_raised_and_its_message_can_be_redelivered():
    shop = Shop()
    shop.once("mail", shop.queue())
    shop.failures.append(ConnectionError())
    harness = Harness(shop.app, deliver_to=["mail"])

    with pytest.raises(ConnectionError):
        await harness.send("mails", body(5), message_id="m")
    assert [type(await harness.redeliver("m")) for _ in range(2)] == [Processed, Duplicate]
    assert (await harness.send("mails", body(6), message_id="m")).reason == "FingerprintMismatch"
    assert shop.received == [("mail", 5, 2)]
    assert [rejected.consumer for rejected in harness.rejected()] == ["mail"]


async def test_the_outcome_is_not_that_of_a_helper():
    shop = Shop()
    helper = shop.app.once("helper", identity=str, fingerprint=None, in_doubt="repeat")(lambda id: None)

    @shop.queue()
    @shop.app.once("mail", identity=lambda message: message.message_id, in_doubt="repeat")
    def mail(message):
        helper("same")

    harness = Harness(shop.app, deliver_to=["mail"])
    assert [type(await harness.send("mails", body())) for _ in range(2)] == [Processed, Processed]


async def test_a_decorator_above_once_runs():
    shop = Shop()
    calls = []

    def counted(function):
        @functools.wraps(function)
        def wrapper(**arguments):
            calls.append(list(arguments))
            return function(**arguments)

        return wrapper

    shop.once("mail", shop.queue(), counted)
    await Harness(shop.app, deliver_to=["mail"]).send("mails", body())
    assert calls == [["message"]]


async def test_a_subscriptions_rules_apply():
    rules = {"placed": {"correlationFilter": {"label": "Placed"}}}
    shop = Shop(topics={"events": {"subscriptions": {"crm": {"rules": rules}, "all": {}}}})
    shop.once("crm", shop.subscription("CRM"))
    harness = Harness(shop.app, deliver_to=["crm"])

    await harness.send("in", body(5, subject="Cancelled"))
    await harness.send("in", body(7))
    assert shop.received == [("crm", 7, 1)]


async def test_a_failing_message_holds_its_session():
    shop = Shop()
    shop.once("mail", shop.queue(is_sessions_enabled=True))
    shop.failures.append(ConnectionError())
    harness = Harness(shop.app, deliver_to=["mail"])

    with pytest.raises(ConnectionError):
        await harness.send("mails", body(1), session_id="s")
    await harness.send("mails", body(2), session_id="other")
    await harness.send("mails", body(3), session_id="s")
    assert shop.received == [("mail", 2, 1), ("mail", 1, 2), ("mail", 3, 1)]


@pytest.mark.parametrize(("queue", "count"), [("Mails", 1), ("%MailQueue%", 1), ("mail", 0)])
async def test_the_triggers_queue_decides_what_arrives(queue, count):
    shop = Shop()
    shop.once("mail", shop.queue(queue))
    harness = Harness(shop.app, deliver_to=["mail"], settings={"MailQueue": "mails"})

    await harness.send("in", body())
    await harness.advance(DELAY)
    assert len(shop.received) == count


@pytest.mark.parametrize(
    ("decorators", "text"),
    [
        (lambda shop: [shop.app.queue_trigger("message", "mails", "Storage")], r"queueTrigger .* Harness\.call"),
        (lambda shop: [shop.queue(), shop.app.queue_output("$return", "out", "Storage")], r"not \$return\. Use"),
        (lambda shop: [shop.queue("events")], "'events' is no queue"),
        (lambda shop: [shop.subscription("all", topic="mails")], "'mails' is no topic"),
        (lambda shop: [shop.queue("in")], "only one of them"),
    ],
)
def test_a_function_that_cannot_get_its_messages_is_refused(decorators, text):
    shop = Shop()
    shop.once("mail", *decorators(shop))

    with pytest.raises(LookupError, match=text):
        Harness(shop.app, deliver_to=["mail"])


@pytest.mark.filterwarnings("ignore:.*receives batches")
def test_a_function_that_takes_batches_is_refused():
    app, _ = bank(strict=False)

    @app.service_bus_queue_trigger("messages", "ServiceBusConnection", "mails", cardinality="many", data_type="binary")
    @app.once("mail", identity=len, in_doubt="repeat")
    def mail(messages): ...

    with pytest.raises(LookupError, match="trigger for single messages"):
        Harness(app, deliver_to=["mail"])


@pytest.mark.parametrize(
    ("names", "error", "text"),
    [
        (["mial"], LookupError, r"'mial'\. It declares: \['helper', 'mail', 'route'\]"),
        (["helper"], LookupError, "no trigger of its own"),
        (["route"], LookupError, r"Harness\.request reaches"),
        ("mail", TypeError, r"deliver_to=\['mail'\]"),
    ],
)
def test_a_wrong_name_is_refused(names, error, text):
    shop = Shop()
    shop.once("mail", shop.queue())
    shop.app.once("helper", identity=str, fingerprint=None, in_doubt="repeat")(lambda id: None)
    route(shop.app, shop.app.once("route", identity=str, caller=None, in_doubt="repeat")(lambda req: ""), "items")

    with pytest.raises(error, match=text):
        Harness(shop.app, deliver_to=names)


async def test_sending_to_an_unnamed_function_points_to_deliver_to():
    shop = Shop()
    shop.once("mail", shop.queue())

    with pytest.raises(LookupError, match="deliver_to="):
        await Harness(shop.app).send("mails", body())
