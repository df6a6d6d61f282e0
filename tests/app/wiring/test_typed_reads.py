"""`work.get` returns a model if it is given one, and finds nothing for a string that cannot be an id."""

import asyncio
from dataclasses import dataclass
from datetime import date

import pytest
from pydantic import BaseModel, ValidationError

from shared import SyncUnitOfWork, UnitOfWork
from shared.app import IdempotentApp
from shared.idempotency.diagnostics.exception_text import library_text
from shared.idempotency.diagnostics.mistakes import LikelyMistake
from shared.testing import Harness

STORED = {"id": "card", "points": 1, "since": "2020-05-01", "tier": "gold"}


class Card(BaseModel):
    id: str = "card"
    points: int = 0
    since: date = date(2026, 1, 1)


@dataclass
class PlainCard:
    id: str


async def club(handler, stored=STORED):
    app = IdempotentApp(database="club")
    app.on_queue("visits", container=app.container("members", partition_key="/member"), partition="member")(handler)
    harness = Harness(app)
    await harness.seed("members", "ann", stored)
    return harness


async def add_point(message: dict, work: UnitOfWork) -> int:
    card = await work.get("card", Card) or Card()
    card.points += 1
    work.upsert(card)
    return card.since.year


def add_point_in_thread(message: dict, work: SyncUnitOfWork) -> int:
    card = work.get("card", Card) or Card()
    card.points += 1
    work.upsert(card)
    return card.since.year


@pytest.mark.parametrize("handler", [add_point, add_point_in_thread])
async def test_concurrent_writes_of_the_model_all_count_and_keep_undeclared_fields(handler):
    harness = await club(handler)

    outcomes = await asyncio.gather(*(harness.send("visits", {"member": name}) for name in ("ann", "ann", "bo")))

    assert [outcome.result for outcome in outcomes] == [2020, 2020, 2026]
    assert await harness.get("members", "ann", "card") == STORED | {"member": "ann", "points": 3}


async def test_a_document_that_does_not_fit_is_a_bug_whose_values_are_not_logged():
    harness = await club(add_point, {"id": "card", "points": "secret"})

    with pytest.raises(ValidationError) as raised:
        await harness.send("visits", {"member": "ann"})

    assert "secret" not in library_text(raised.value)
    assert harness.rejected() == []


@pytest.mark.parametrize("model", [{}, Card(), PlainCard, dict], ids=repr)
async def test_anything_but_a_models_class_is_refused_even_without_a_document(model):
    async def read(message: dict, work: UnitOfWork) -> None:
        await work.get("absent", model)

    with pytest.raises(TypeError, match="pydantic model's class"):
        await (await club(read)).send("visits", {"member": "ann"})


async def test_an_outdated_model_cannot_undo_a_write():
    async def add_twice(message: dict, work: UnitOfWork) -> None:
        outdated = await work.get("card", Card)
        await add_point(message, work)
        await work.get("card", Card)
        work.replace(outdated)

    with pytest.raises(LikelyMistake, match="read a document twice"):
        await (await club(add_twice)).send("visits", {"member": "ann"})


@pytest.mark.parametrize("id", ["", "a#b", "a/b", "x" * 256, "\ud800", "marker-fence"], ids=lambda id: ascii(id[:12]))
async def test_a_string_that_cannot_be_an_id_is_absent(id):
    async def read(message: dict, work: UnitOfWork) -> list:
        return [await work.get(id), await work.get(id, Card)]

    assert (await (await club(read)).send("visits", {"member": "ann"})).result == [None, None]


@pytest.mark.parametrize("id", [None, 7])
async def test_an_id_of_another_type_fails_the_message(id):
    async def read(message: dict, work: UnitOfWork) -> None:
        await work.get(id)

    assert (await (await club(read)).send("visits", {"member": "ann"})).reason == "Failed"
