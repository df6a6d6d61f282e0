"""Tests what happens to a mistake in a declaration. Each check is tested beside the code that makes it."""

import azure.functions as func
import pytest
from pydantic import BaseModel, SecretStr

from shared.app import DeclarationError, IdempotentApp, IdempotentBlueprint
from shared.idempotency import LikelyMistake, Processed
from shared.testing import Harness, LikelyMistakeWarning, verify

STAR = r"\* is not a wildcard"
ONE_COUNTER = "one counter for the whole partition"


async def handle(message: dict, work): ...


def declare(target, queue="in", handler=handle, **options):
    accounts = target.container("accounts", partition_key="/account")
    target.on_queue(queue, container=accounts, partition="account", function_name=queue, **options)(handler)
    return target


def test_a_mistake_of_one_handler_stops_the_import():
    with pytest.raises(DeclarationError, match=ONE_COUNTER):
        declare(IdempotentApp(database="bank"), versions="revision")


@pytest.mark.parametrize("start", [IdempotentApp.get_functions, Harness])
def test_one_error_lists_the_mistakes_of_the_whole_app(start):
    app = IdempotentApp(database="bank")
    declare(app, "cards", subject="card.*")
    declare(app, "loans", subject="loan.*")

    with pytest.raises(DeclarationError) as refusal:
        start(app)

    assert [line.partition(":")[0] for line in str(refusal.value).splitlines()] == ["cards", "loans"]


async def test_verify_refuses_the_app_too():
    app = declare(IdempotentApp(database="bank"), subject="card.*")
    with pytest.raises(DeclarationError, match=STAR):
        await verify(app, [("in", {"account": "a"})])


async def test_without_strict_a_mistake_is_one_logged_error_and_a_warning_in_tests(caplog):
    app = declare(IdempotentApp(database="bank", strict=False), name="lenient", versions="revision")

    assert app.get_functions()
    with pytest.warns(LikelyMistakeWarning, match=ONE_COUNTER):
        harness = Harness(app)

    assert await harness.send("in", {"account": "a", "revision": 1}) == Processed(None)
    assert [record.levelname for record in caplog.records if ONE_COUNTER in record.message] == ["ERROR"]


async def test_without_strict_a_mistake_in_a_handler_still_commits_nothing():
    class Card(BaseModel):
        id: str
        pin: SecretStr

    async def store(message: dict, work):
        work.upsert(Card(id="card", pin="1234"))

    harness = Harness(declare(IdempotentApp(database="bank", strict=False), handler=store))

    with pytest.raises(LikelyMistake, match="asterisks"):
        await harness.send("in", {"account": "a"})
    assert await harness.documents("accounts") == []


def test_a_blueprint_cannot_relax_its_app():
    app = IdempotentApp(database="bank")
    app.register_functions(declare(IdempotentBlueprint(strict=False), subject="card.*"))

    with pytest.raises(DeclarationError, match=STAR):
        app.get_functions()


def test_an_app_without_strict_relaxes_its_blueprints():
    app = IdempotentApp(database="bank", strict=False)
    app.register_functions(declare(IdempotentBlueprint(), versions="revision"))

    assert app.get_functions()


def test_a_blueprint_on_a_plain_app_decides_for_itself():
    with pytest.raises(DeclarationError, match=STAR):
        func.FunctionApp().register_functions(declare(IdempotentBlueprint(database="bank"), subject="card.*"))

    app = func.FunctionApp()
    app.register_functions(declare(IdempotentBlueprint(database="bank", strict=False), subject="card.*"))
    assert app.get_functions()


@pytest.mark.parametrize("order", [list, reversed])
def test_a_strict_blueprint_on_a_plain_app_does_not_refuse_the_mistake_of_another(order):
    strict = declare(IdempotentBlueprint(database="bank"), "loans")
    lenient = declare(IdempotentBlueprint(database="bank", strict=False), "cards", subject="card.*")
    app = func.FunctionApp()
    for blueprint in order([strict, lenient]):
        app.register_functions(blueprint)

    with pytest.warns(LikelyMistakeWarning, match=STAR):
        Harness(app)
