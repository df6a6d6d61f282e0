"""Defines a test app whose consumers refuse a version that is too old to compare, or in the far future."""

from datetime import datetime

from pydantic import BaseModel

from shared.app import IdempotentApp, Topology
from shared.idempotency import Refused, State, UnitOfWork, Versions

app = IdempotentApp(database="bank", topology=Topology())
NUMBERED = Versions("number", entity="account", strict=True)
TIMED = Versions("at", entity="account")


class Entry(BaseModel):
    tenant: str
    account: str
    number: int


class Address(BaseModel):
    tenant: str
    account: str
    street: str
    at: datetime


async def book(entry: Entry, work: UnitOfWork) -> None:
    if await work.get("frozen"):
        raise Refused("The account is frozen.")
    ledger = await work.get("ledger") or {"id": "ledger", "numbers": []}
    work.upsert(ledger | {"numbers": [*ledger["numbers"], entry.number]})


async def move(address: Address, work: UnitOfWork) -> None:
    work.upsert({"id": "address", "street": address.street})


@app.on_queue(
    "address-states", container=app.container("states", partition_key="/tenant"), partition="tenant", latest_state=True
)
def locate(address: Address) -> State:
    return State({"id": "address", "street": address.street}, address.at)


def _own(container):
    """Give each consumer its own container, because consumers that share one must agree about their versions."""
    return {
        "function_name": container,
        "container": app.container(container, partition_key="/tenant"),
        "partition": "tenant",
    }


app.on_queue("entries", versions=NUMBERED, **_own("entries"))(book)
app.on_queue("session-entries", versions=NUMBERED, sessions=True, **_own("session-entries"))(book)
app.on_queue("addresses", versions=TIMED, **_own("addresses"))(move)
app.on_queue("session-addresses", versions=TIMED, sessions=True, **_own("session-addresses"))(move)
