"""What the host gets from a function with `once`, beside the same function without it.

Every value passes through the worker's own encoders.
"""

import io
import json
import tempfile
from collections import defaultdict, deque
from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum
from itertools import product
from typing import Any

import azure.functions as func
import pytest
from azure.functions.queue import QueueMessage
from azure_functions_runtime.bindings.meta import load_binding_registry, to_outgoing_proto
from azure_functions_runtime.bindings.out import Out
from pydantic import BaseModel

from local.host.output_messages import messages_of
from local.host.wire import TypedData
from local.host.worker import convert, protos
from shared.app import IdempotentApp
from shared.idempotency import Reason
from shared.testing import Harness

pytestmark = pytest.mark.filterwarnings("ignore:.*a copy will not get")

NOTHING = TypedData()
REFUSED = "the worker refuses the value"
DECORATORS = {
    "queue": lambda app, name: app.queue_output(name, "done", "Storage"),
    "serviceBus": lambda app, name: app.service_bus_queue_output(name, "Bus", "done"),
    "eventHub": lambda app, name: app.event_hub_output(name, "Hubs", "done"),
    "blob": lambda app, name: app.blob_output(name, "files/a", "Storage"),
    "cosmosDB": lambda app, name: app.cosmos_db_output(name, "Cosmos", "bank", "accounts"),
    "table": lambda app, name: app.table_output(name, "Storage", "Accounts"),
    "eventGrid": lambda app, name: app.event_grid_output(name, connection="Grid"),
    "sql": lambda app, name: app.sql_output(name, "Accounts", "Sql"),
    "mysql": lambda app, name: app.mysql_output(name, "Accounts", "MySql"),
    "kafka": lambda app, name: app.kafka_output(name, "done", "Brokers"),
}
EMPTY = {
    **dict.fromkeys(("queue", "cosmosDB", "eventGrid", "sql", "mysql"), TypedData(json="[]")),
    "serviceBus": TypedData(string="[]"),
    "eventHub": NOTHING,
    "table": NOTHING,
    "blob": REFUSED,  # Any value would overwrite the blob.
}
"""What the host gets for `$return` if nothing is to be written."""


class Colour(StrEnum):
    RED = "red"


@dataclass(frozen=True)
class Value:
    make: Callable[[], object]
    bindings: str
    """The types of the bindings that accept the value."""
    is_recorded: bool = True
    annotation: object = None


def event(data=None):
    fields = {"id": "e", "subject": "s", "event_type": "Sent", "data_version": "1"}
    return func.EventGridOutputEvent(data=data or {"n": 2**60}, event_time=datetime(2026, 1, 5, tzinfo=UTC), **fields)


def temporary_file():
    """It can be iterated once, but is no iterator."""
    file = tempfile.NamedTemporaryFile()  # noqa: SIM115 - `encoded` closes it
    file.write(b"one\ntwo")
    file.seek(0)
    return file


def texts():
    yield from ("one", "two")


ROW = {"id": "é", "amount": 2**60}
VALUES = {
    "text": Value(lambda: json.dumps(ROW), "queue serviceBus eventHub blob table eventGrid"),
    "empty text": Value(str, "queue serviceBus eventHub blob"),
    "bytes": Value(lambda: b"\xff", "queue serviceBus eventHub blob table eventGrid"),
    "bytearray": Value(lambda: bytearray(b"\xff"), "blob table"),
    "integer": Value(lambda: 7, "eventHub table"),
    "float": Value(lambda: 0.1, "table"),
    "dict": Value(lambda: ROW, "table"),
    "dicts": Value(lambda: [ROW], "eventHub table"),
    "list": Value(lambda: ["one", "two"], "queue eventHub eventGrid"),
    "tuple": Value(lambda: ("one", "two"), "queue eventGrid"),
    "message": Value(lambda: func.QueueMessage(id="m", body="one"), "queue"),
    "messages": Value(lambda: [func.QueueMessage(body="one"), "two"], "queue"),
    "event": Value(event, "eventGrid"),
    "events": Value(lambda: [event(), "two"], "eventGrid"),
    "document": Value(lambda: func.Document(ROW), "cosmosDB"),
    "documents": Value(lambda: [func.Document(ROW)], "cosmosDB"),
    "DocumentList": Value(lambda: func.DocumentList([func.Document(ROW)]), "cosmosDB"),
    "row": Value(lambda: func.SqlRow(ROW), "sql"),
    "SqlRowList": Value(lambda: func.SqlRowList([func.SqlRow(ROW)]), "sql"),
    "MySQL row": Value(lambda: func.MySqlRow(ROW), "mysql"),
    "MySqlRowList": Value(lambda: func.MySqlRowList([func.MySqlRow(ROW)]), "mysql"),
    "large text": Value(lambda: "x" * 200_001, "queue serviceBus eventHub blob table", False),
    "set": Value(lambda: {"one"}, "queue eventGrid", False, Iterable[str]),
    "enum in a document": Value(lambda: func.Document(colour=Colour.RED), "cosmosDB", False),
    "enum in an event": Value(lambda: event({"colour": Colour.RED}), "eventGrid", False),
    "defaultdict in a document": Value(lambda: func.Document(counts=defaultdict(int)), "cosmosDB", False),
    "binary file": Value(lambda: io.BytesIO(b"one\n\xff\ntwo"), "blob", False),
    "file as bytes": Value(lambda: io.BytesIO(b"one\ntwo"), "blob", False, bytes),
    "text file": Value(lambda: io.StringIO("one\ntwo"), "blob queue", False),
    "temporary file": Value(temporary_file, "blob", False, Sequence[bytes]),
    "InputStream": Value(lambda: func.blob.InputStream(data=b"one\ntwo"), "blob", False),
    "generator": Value(texts, "queue eventGrid", False),
    "generator as Iterable": Value(texts, "queue", False, Iterable[str]),
    "generator as Sequence": Value(texts, "queue", False, Sequence[str]),
    "map of documents": Value(lambda: map(func.Document, [ROW, ROW]), "cosmosDB", False),
    "map of rows": Value(lambda: map(func.SqlRow, [ROW, ROW]), "sql", False),
    "map of MySQL rows": Value(lambda: map(func.MySqlRow, [ROW, ROW]), "mysql", False),
}
CASES = [
    pytest.param(binding, value, name, outputs, id=f"{binding}-{kind}-{name}-{outputs}")
    for kind, value in VALUES.items()
    for binding in value.bindings.split()
    for name in ("$return", "out")
    for outputs in ("repeat", "skip")
    if (binding, name, outputs) != ("blob", "$return", "skip")  # Such an app does not start.
    if binding != "mysql" or hasattr(func, "MySqlRow")  # The oldest supported SDK has no MySQL binding.
]


def encoded(binding, value):
    load_binding_registry()
    try:
        return convert.to_wire(to_outgoing_proto(binding, value, pytype=None, protos=protos))
    except TypeError:
        return REFUSED
    finally:
        if hasattr(value, "close"):
            value.close()


class Function:
    """A function with one output, whose `name` is `$return` or `out`. Without `outputs`, it lacks `once`."""

    def __init__(self, binding, name, value, outputs=None):
        self.binding = binding
        self.name = name
        self.runs = 0
        app = IdempotentApp()

        def work(message, out):
            self.runs += 1
            return value.make() if name == "$return" else out.set(value.make())

        if value.annotation and name == "$return":
            work.__annotations__["return"] = value.annotation
        if outputs:
            work = app.once(
                "work",
                identity=lambda message: message.get_json().get("id"),
                outputs=outputs,
                fingerprint="content",
                caller=None,
                in_doubt="repeat",
            )(work)

        if binding == "http":
            self.function = app.route("work", trigger_arg_name="message", binding_arg_name=name)(work)
        else:
            self.function = app.queue_trigger("message", "jobs", "Storage")(DECORATORS[binding](app, name)(work))
        self.harness = Harness(app)

    async def deliver(self, id="a", count=1):
        """Return what the host gets for the output."""
        body = json.dumps({"id": id}).encode()
        is_http = self.binding == "http"
        message = func.HttpRequest("POST", "/", body=body) if is_http else QueueMessage(body=body, dequeue_count=count)
        out = Out()
        result = await self.harness.call(self.function, message, out)

        if self.name == "$return":
            return encoded(self.binding, result)
        assert result is None
        return NOTHING if out.get() is None else encoded(self.binding, out.get())

    def parked(self):
        return [message.reason for message in self.harness.rejected()]


@pytest.mark.parametrize(("binding", "value", "name", "outputs"), CASES)
async def test_the_host_gets_the_same_as_without_once_or_nothing(binding, value, name, outputs):
    plain = await Function(binding, name, value).deliver()
    assert plain not in (REFUSED, NOTHING)
    empty = EMPTY[binding] if name == "$return" else NOTHING
    is_read_into_list = name == "$return" and isinstance(value.make(), Generator | map)
    is_recorded = value.is_recorded or is_read_into_list
    again = plain if outputs == "repeat" and is_recorded else empty
    function = Function(binding, name, value, outputs)

    assert await function.deliver() == plain
    assert await function.deliver() == again
    assert function.parked() == []

    assert await function.deliver(count=2) == again
    is_unaccounted = outputs == "repeat" and not is_recorded
    assert function.parked() == [Reason.UNACCOUNTED] * is_unaccounted

    assert await function.deliver(id=None) == empty
    assert function.parked()[-1] == Reason.NO_STABLE_KEY
    assert function.runs == 1


@pytest.mark.parametrize(
    ("binding", "name"),
    [*product(["queue", "serviceBus", "eventHub", "cosmosDB"], ["$return", "out"]), ("blob", "out")],
)
async def test_a_copy_writes_nothing_after_a_change_to_skip(binding, name):
    value = next(value for value in VALUES.values() if binding in value.bindings.split())
    before = Function(binding, name, value, "repeat")
    assert await before.deliver() not in (REFUSED, NOTHING)

    after = Function(binding, name, value, "skip")
    after.harness._sandbox = before.harness._sandbox  # It holds the keys.
    assert await after.deliver() == (EMPTY[binding] if name == "$return" else NOTHING)
    assert after.runs == 0


@pytest.mark.parametrize("binding", ["queue", "serviceBus"])
def test_the_host_sends_no_message_for_the_empty_value(binding):
    assert messages_of(binding, EMPTY[binding]).bodies == []


@pytest.mark.parametrize("name", ["$return", "out"])
async def test_the_worker_refuses_a_kafka_output_with_and_without_once(name):
    """If the SDK gains an encoder for Kafka, add that binding to the table and give it an empty value."""
    assert await Function("kafka", name, VALUES["text"]).deliver() == REFUSED
    assert await Function("kafka", name, VALUES["text"], "repeat").deliver() == REFUSED


RESPONSES = {
    "text": lambda: "Booked.",
    "bytes": lambda: func.HttpResponse(b"\xff", status_code=201, mimetype="image/png"),
    "headers": lambda: func.HttpResponse("é", headers={"Location": "a", "Set-Cookie": "b=c"}, charset="latin-1"),
    "status as text": lambda: func.HttpResponse(status_code="201"),
}


@pytest.mark.parametrize("outputs", ["repeat", "skip"])
@pytest.mark.parametrize("name", ["$return", "out"])
@pytest.mark.parametrize("response", RESPONSES.values(), ids=RESPONSES)
async def test_the_host_gets_the_same_response_as_without_once(response, name, outputs):
    value = Value(response, "http")
    plain = await Function("http", name, value).deliver()
    assert plain not in (REFUSED, NOTHING)
    function = Function("http", name, value, outputs)

    assert await function.deliver() == plain
    assert await function.deliver() == plain
    assert (await function.deliver(id=None)).http.status == 400
    assert function.runs == 1


@pytest.mark.parametrize(("outputs", "again"), [("repeat", "sent"), ("skip", [])])
async def test_a_route_can_return_a_message_and_set_its_response(outputs, again):
    app = IdempotentApp()

    @app.route("work", binding_arg_name="response")
    @app.queue_output("$return", "done", "Storage")
    @app.once("work", identity=lambda req: req.params.get("id"), outputs=outputs, caller=None, in_doubt="repeat")
    def work(req, response):
        response.set(func.HttpResponse(status_code=202))
        return "sent"

    harness = Harness(app)

    async def post(**params):
        response = Out()
        result = await harness.call(work, func.HttpRequest("POST", "/", params=params, body=b""), response)
        return response.get().status_code, result

    assert await post(id="a") == (202, "sent")
    assert await post(id="a") == (202, again)
    assert await post() == (400, [])


@dataclass
class Export:
    lines: Any


class Report(BaseModel, extra="allow"):
    lines: Iterable[str] = ()


HOLDERS = {
    "tuple": (lambda lines: (1, lines), lambda result: result[1], None),
    "dict": (lambda lines: {"lines": [lines]}, lambda result: result["lines"][0], None),
    "set": (lambda lines: {lines}, set.pop, None),
    "deque": (lambda lines: deque([lines]), deque.pop, deque[Any]),
    "dataclass": (Export, lambda result: result.lines, Export),
    "model": (lambda lines: Report(lines=lines), lambda result: result.lines, Report),
    "extra field": (lambda lines: Report(more=lines), lambda result: result.more, Report),
}


@pytest.mark.parametrize("lines", [texts, lambda: io.StringIO("one\ntwo")], ids=["generator", "file"])
@pytest.mark.parametrize(("wrap", "unwrap", "annotation"), HOLDERS.values(), ids=HOLDERS)
async def test_a_stream_inside_the_result_of_a_helper_is_left_unread(wrap, unwrap, annotation, lines):
    app = IdempotentApp()

    def export(id):
        return wrap(lines())

    export.__annotations__ = {"return": annotation} if annotation else {}
    protected = app.once("export", identity=str, fingerprint="content", in_doubt="repeat")(export)
    harness = Harness(app)

    assert list(unwrap(await harness.call(protected, "a"))) == list(lines())
    assert await harness.call(protected, "a") is None
