"""A parked webhook event keeps its route parameters, so its handler gets the same values when it is resubmitted."""

import json
from types import SimpleNamespace
from uuid import UUID

import azure.functions as func
import pytest

from shared.app import IdempotentApp
from shared.idempotency import Refused, SyncUnitOfWork, Versions
from shared.transports import webhooks
from tests.support.terminal import WHY

APP = f"{__name__}:app"
DEPOT = UUID("0b6f3c52-8f0e-4c7a-9d41-6a2e5f7c1b90")
PLAIN = {"id": "e1", "parcel": 100, "revision": 1}

app = IdempotentApp(database="lockers")
depots = app.container("depots", partition_key="/depot")
world = SimpleNamespace()


def announce(event: dict, work: SyncUnitOfWork, depot: UUID, carrier: int) -> None:
    if world.is_closed:
        raise Refused("The depot is closed.")
    world.arguments.append((depot, carrier))


OPTIONS = {"container": depots, "partition": "depot", "versions": Versions("revision", entity=("carrier", "parcel"))}
for name, identity in {"plain": ("carrier", "id"), "cloud": None}.items():
    app.on_webhook(name + "/{depot}/{carrier}", name=name, function_name=name, identity=identity, **OPTIONS)(announce)


@pytest.fixture(autouse=True)
def _new_world():
    vars(world).update(is_closed=False, arguments=[])


async def post(hotel, name, carrier, depot=str(DEPOT)):
    event = {"specversion": "1.0", "id": "e1", "source": f"/{int(carrier)}", "type": "announced", "data": PLAIN}
    body = json.dumps(event if name == "cloud" else PLAIN).encode()
    request = func.HttpRequest("POST", f"/api/{name}", body=body, route_params={"depot": depot, "carrier": carrier})
    assert (await webhooks.consume(hotel.services.consumers[name], request)).status_code == 204


async def parked(hotel):
    return [message["name"] for message in (await hotel.cli.json("parked", "list"))["messages"]]


@pytest.mark.parametrize("name", ["plain", "cloud"])
async def test_equal_events_of_two_senders_are_parked_and_resubmitted_separately(hotel, name):
    world.is_closed = True
    await post(hotel, name, "007")
    await post(hotel, name, "8")
    world.is_closed = False

    await hotel.cli.json("parked", "resubmit", *await parked(hotel), *WHY)
    assert sorted(world.arguments) == [(DEPOT, 7), (DEPOT, 8)]

    await post(hotel, name, "7")
    assert len(world.arguments) == 2
    assert await parked(hotel) == []


async def test_an_operator_corrects_the_spelling_of_a_partition(hotel):
    await post(hotel, "plain", "7", depot=str(DEPOT).upper())
    [name] = await parked(hotel)

    await hotel.cli.json("parked", "resubmit", name, "--property", f"depot={DEPOT}", *WHY)

    assert world.arguments == [(DEPOT, 7)]
    assert await parked(hotel) == []
