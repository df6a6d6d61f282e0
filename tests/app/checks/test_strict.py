"""Tests the switch itself. Each check is tested beside the code that makes it."""

import asyncio

import azure.functions as func
import pytest

from shared.app import IdempotentApp, IdempotentBlueprint, declarations_of
from shared.idempotency import LikelyMistake, Processed
from shared.idempotency.diagnostics.mistakes import current_mistakes
from shared.testing import Harness, LikelyMistakeWarning


def declare(target, problem):
    accounts = target.container("accounts", partition_key="/account")

    async def in_a_task():
        current_mistakes().report(problem)

    @target.on_queue("in", container=accounts, partition="account")
    async def handle(message: dict, work):
        work.upsert({"id": "seen"})
        await asyncio.create_task(in_a_task())

    return target


async def test_a_likely_mistake_is_logged_once_by_default(caplog):
    harness = Harness(declare(IdempotentApp(database="bank"), "The first problem."))
    with pytest.warns(LikelyMistakeWarning, match="The first problem"):
        outcomes = [await harness.send("in", {"account": "a"}) for _ in range(2)]
    assert outcomes == [Processed(None)] * 2
    assert caplog.messages.count("The first problem.") == 1


async def test_a_strict_app_commits_nothing_also_for_its_blueprints():
    app = IdempotentApp(database="bank", strict=True)
    app.register_functions(declare(IdempotentBlueprint(), "The second problem."))
    harness = Harness(app)
    with pytest.raises(LikelyMistake, match="The second problem"):
        await harness.send("in", {"account": "a"})
    assert await harness.documents("accounts") == []


def test_a_blueprint_on_a_plain_app_can_be_strict():
    app = func.FunctionApp()
    app.register_functions(declare(IdempotentBlueprint(database="bank", strict=True), "The third problem."))
    assert declarations_of(app).strict
