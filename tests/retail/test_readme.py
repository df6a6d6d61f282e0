"""The examples in the README work as they are printed."""

import json
import re
import shutil
import subprocess
import sys
import types
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from shared.idempotency import (
    Create,
    Delivery,
    Duplicate,
    IdempotentConsumer,
    InboxMarker,
    OutboxMessage,
    Processed,
    Reason,
    Rejected,
    RetentionWindow,
    Stale,
    TransientFailure,
    UnitOfWork,
)
from shared.retail.orders import PlaceOrder, order_id_of
from shared.retail.stock import StockMovement, sku_of
from shared.stores.memory import MemoryStore
from tests.event_batches import movement_body
from tests.examples import ORDER_EVENTS, delivery
from tests.relaying import unsent_in

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
BLOCKS = re.findall(r"```python\n(# ([\w./]+\.py)(?: [^\n]*)?\n.*?)```", README, re.DOTALL)
"""What is printed, with its first line, and the file that the line names."""
ENTRIES = [json.loads(block) for block in re.findall(r"```json\n(.*?)```", README, re.DOTALL)]
"""What goes into topology.json."""
_FOLLOWING = ("test_function_app.py", "test_wiring.py", "test_topology.py", "infra/test_entities.py")
CHECKS = {
    "ruff check": ("ruff", "check", "--no-cache", "shared", "function_app.py"),
    "ruff format": ("ruff", "format", "--no-cache", "--check", "shared", "function_app.py"),
    "mypy": ("mypy",),
    "lint-imports": ("lint-imports", "--no-cache"),
    "tests that follow declarations and topology": (
        *("pytest", "-q", "-p", "no:cacheprovider", *(f"tests/unit/{file}" for file in _FOLLOWING)),
        *("-k", "not slip and not health and not cannot_be_parked and not settlement_client"),
    ),
}
"""Those of `make test` that look at what is pasted. Left out are tests that start a worker for each consumer."""
BESIDE = """

@app.route(route="echo", auth_level=func.AuthLevel.FUNCTION)
async def echo(req: func.HttpRequest) -> func.HttpResponse:
    return func.HttpResponse(req.get_body())
"""
"""A function without a consumer, which an app may have as well."""
BODY = b'{"orderId": "1001", "amount": 10.10}'


def printed(file: str) -> Iterator[str]:
    """What the README has for a file."""
    return (text for text, named in BLOCKS if named == file)


def module(monkeypatch: pytest.MonkeyPatch, file: str) -> Any:
    """A block as the module it says it is."""
    [text] = printed(file)
    made = types.ModuleType(file.removesuffix(".py").replace("/", "."))
    made.__package__ = made.__name__.rpartition(".")[0]
    monkeypatch.setitem(sys.modules, made.__name__, made)
    exec(compile(text, "README.md", "exec"), made.__dict__)  # noqa: S102 - that is the test
    return made


@pytest.fixture
async def store() -> MemoryStore:
    """A store that knows order 1001."""
    store = MemoryStore(partition_property="orderId")
    await store.commit("1001", [Create("1001", {"id": "1001", "orderId": "1001"})])
    return store


@pytest.fixture
def consumer(monkeypatch: pytest.MonkeyPatch, store: MemoryStore) -> IdempotentConsumer[Any]:
    """The consumer of payments."""
    payments = module(monkeypatch, "shared/retail/receipts.py")
    return IdempotentConsumer(
        name="record_payment",
        parse=payments.RecordPayment.from_delivery,
        partition=payments.paid_order,
        handler=payments.record_payment,
        store=store,
        placement=InboxMarker(RetentionWindow(60)),
    )


def payment(message_id: str = "1001/payment-7", body: bytes = BODY) -> Delivery:
    return Delivery(source="payments", message_id=message_id, body=body)


async def test_a_payment_is_counted_once(consumer: IdempotentConsumer[Any], store: MemoryStore) -> None:
    """Two copies of one payment and another payment: two amounts, exact to the cent."""
    assert await consumer.consume(payment()) == Processed({"orderId": "1001", "paid": "10.10"})
    assert isinstance(await consumer.consume(payment()), Duplicate)
    await consumer.consume(payment("1001/payment-8"))
    order = await store.read("1001", "1001")
    assert order is not None
    assert order.body["paid"] == "20.20"


async def test_what_the_first_example_publishes_is_committed_with_its_document() -> None:
    """As it is printed, with the names that it needs."""
    [text] = re.findall(r"```python\n(async def place_order.*?)```", README, re.DOTALL)
    names: dict[str, Any] = {
        "json": json,
        "OutboxMessage": OutboxMessage,
        "PlaceOrder": PlaceOrder,
        "UnitOfWork": UnitOfWork,
    }
    exec(compile(text, "README.md", "exec"), names)  # noqa: S102 - that is the test
    store = MemoryStore(partition_property="orderId")
    consumer = IdempotentConsumer(
        name="place_order",
        parse=PlaceOrder.from_delivery,
        partition=order_id_of,
        handler=names["place_order"],
        store=store,
        placement=InboxMarker(RetentionWindow(60)),
        publishes=(ORDER_EVENTS,),
    )
    assert isinstance(await consumer.consume(delivery()), Processed)
    [published] = await unsent_in(store)
    assert published.message is not None
    assert (published.message.subject, published.message.body) == ("OrderPlaced", b'{"orderId": "1001"}')
    assert await store.read("1001", "1001") is not None


@pytest.mark.parametrize(
    ("delivery", "reason"),
    [
        (payment("7"), Reason.NO_STABLE_KEY),
        (payment(body=b"{}"), Reason.MALFORMED),
        (payment("1002/payment-7"), Reason.IDENTITY_MISMATCH),
        (payment(body=b'{"orderId": "1001", "amount": 0}'), Reason.REFUSED),
    ],
)
async def test_what_the_example_rejects(consumer: IdempotentConsumer[Any], delivery: Delivery, reason: Reason) -> None:
    """Each refusal that the example shows ends as it says."""
    outcome = await consumer.consume(delivery)
    assert isinstance(outcome, Rejected)
    assert outcome.reason is reason


async def test_a_payment_before_its_order_waits(consumer: IdempotentConsumer[Any], store: MemoryStore) -> None:
    """A handler says "not yet": nothing is written, and once the order is there the payment counts."""
    early = payment("1002/payment-1", b'{"orderId": "1002", "amount": 1}')
    with pytest.raises(TransientFailure, match="1002 has not come yet"):
        await consumer.consume(early, patience=0)
    await store.commit("1002", [Create("1002", {"id": "1002", "orderId": "1002"})])
    assert await consumer.consume(early) == Processed({"orderId": "1002", "paid": "1"})


async def test_the_last_movement_is_the_latest_whatever_comes_after_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """The stream's handler takes what is overtaken for stale."""
    sightings = module(monkeypatch, "shared/retail/sightings.py")
    consumer: IdempotentConsumer[Any] = IdempotentConsumer(
        name="note_last_movement",
        parse=StockMovement.from_delivery,
        partition=sku_of,
        handler=sightings.note_last_movement,
        store=MemoryStore(partition_property="sku"),
        placement=InboxMarker(RetentionWindow(60)),
    )
    days = [("m-1", "2026-01-31"), ("m-2", "2026-01-30"), ("m-3", "2026-02-01")]
    outcomes = [
        await consumer.consume(
            Delivery(
                source="stock-movements",
                message_id=id,
                partition_key="sku-1",
                body=movement_body(id, occurredAt=f"{day}T12:00:00Z"),
            )
        )
        for id, day in days
    ]
    assert [type(outcome) for outcome in outcomes] == [Processed, Stale, Processed]


def merged(old: Any, new: Any) -> Any:
    """Members of `new` in `old`, those of objects one by one."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return old | {name: merged(old.get(name), value) for name, value in new.items()}


def paste(text: str, file: Path) -> None:
    """A block where a reader puts it: a new file as it is; else imports among the imports, the rest at the end."""
    if not file.exists():
        file.write_text(text)
        return
    imports = re.findall(r"^from \.\S+ import .*\n", text, re.MULTILINE)
    rest = "".join(line for line in text.splitlines(keepends=True)[1:] if line not in imports)
    lines = file.read_text().splitlines(keepends=True)
    for line in imports:
        before = [place for place, other in enumerate(lines) if other.startswith("from .") and other < line]
        lines.insert(before[-1] + 1, line)
    gap = "\n" if rest.startswith("    ") or rest.startswith("\n    ") else "\n\n"
    file.write_text("".join(lines) + gap + rest.strip("\n") + "\n")


@pytest.fixture(scope="module")
def pasted(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the project with all that the README prints for it in its place, and an HTTP trigger beside it."""
    copy = tmp_path_factory.mktemp("pasted")
    left_out = shutil.ignore_patterns("__pycache__", "node_modules", ".run", ".venv")
    for folder in ("shared", "tests", "infra", "docs", "local", "library", "ops", "bench", ".github"):
        shutil.copytree(ROOT / folder, copy / folder, ignore=left_out)
    if (ROOT / ".mypy_cache").is_dir():  # all but the new files was looked at just before
        shutil.copytree(ROOT / ".mypy_cache", copy / ".mypy_cache")
    for file in ROOT.iterdir():
        if file.is_file() and file.name != ".git":
            shutil.copy(file, copy)
    topology = copy / "topology.json"
    members = json.loads(topology.read_text())
    for entry in ENTRIES:
        members = merged(members, entry)
    topology.write_text(json.dumps(members, indent=2) + "\n")
    for text, file in BLOCKS:
        if "of another app" not in text.partition("\n")[0]:
            paste(text, copy / file)
    with (copy / "function_app.py").open("a") as functions:
        functions.write(BESIDE)
    return copy


@pytest.mark.parametrize("check", CHECKS)
def test_what_is_printed_passes_the_checks_once_it_is_pasted(pasted: Path, check: str) -> None:
    """Nothing is missing, and nothing else has to be touched."""
    program, *arguments = CHECKS[check]
    command = (Path(sys.executable).with_name(program), *arguments)
    ran = subprocess.run(command, cwd=pasted, capture_output=True, text=True, timeout=170, check=False)  # noqa: S603
    assert ran.returncode == 0, ran.stdout + ran.stderr
