"""Tests which app a handle finds outside a handler, and how dependencies are shared there."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import azure.functions as func
import pytest
from idempotent_consumers.testing import Harness

from shared import TransientFailure, UnitOfWork
from shared.app import IdempotentApp, IdempotentBlueprint
from shared.app.handles import access
from shared.operations.environment.services import Services
from tests.support.terminal import run_in

SECONDS = 30
"""Turns a deadlock into a failure."""


@pytest.fixture
def url(app, monkeypatch):
    monkeypatch.setenv("MailUrl", "real")
    return app.setting("MailUrl")


async def start(app):
    app.get_functions()
    await asyncio.sleep(0)


def test_an_app_runs_only_while_the_loop_that_indexed_it_runs(app, url):
    async def run():
        await start(app)
        return url.value

    assert asyncio.run(run()) == "real"
    with pytest.raises(LookupError, match=r"with Harness\(app\)"):
        _ = url.value


async def test_closing_closes_the_dependencies_and_ends_the_app(app):
    closed = []
    client = app.dependency(object, close=closed.append)
    await start(app)
    created = await asyncio.to_thread(lambda: client.value)
    await app.runtime.close()
    assert closed == [created]
    with pytest.raises(LookupError, match="only while the app runs"):
        _ = client.value


async def test_an_open_harness_hides_the_running_app_and_the_environment(app, url):
    await start(app)
    with Harness(app, settings={"MailUrl": "fake"}):
        assert url.value == "fake"
    with Harness(IdempotentApp()), pytest.raises(TransientFailure, match="Pass settings="):
        _ = url.value
    assert url.value == "real"


async def test_a_container_that_no_app_or_two_databases_have_is_refused():
    shared, app = IdempotentBlueprint(), func.FunctionApp()
    sites, table = shared.container("sites", partition_key="/id"), shared.table("jobs", partition_key="/id")
    for database in ("first", "second"):
        blueprint = IdempotentBlueprint(database=database)
        blueprint.register_functions(shared)
        app.register_functions(blueprint)
    await asyncio.sleep(0)
    with pytest.raises(LookupError, match="different databases or connections share the container 'sites'"):
        _ = sites.store
    with pytest.raises(LookupError, match="no container 'other'"):
        _ = IdempotentBlueprint().container("other", partition_key="/id").store
    assert callable(table.store.read)  # A table is in no database.


async def test_a_second_event_loop_gets_no_dependency(app):
    client = app.dependency(object)
    await start(app)

    async def use():
        return client.value

    with pytest.raises(LookupError, match="second event loop"):
        await asyncio.to_thread(asyncio.run, use())


async def test_threads_create_a_dependency_once_and_the_loop_does_not_wait_for_them(app):
    creators, entered, may_finish = [], threading.Event(), threading.Event()

    def create():
        creators.append(threading.current_thread())
        if threading.current_thread() is not threading.main_thread():
            entered.set()
            assert may_finish.wait(SECONDS)
        return object()

    client = app.dependency(create)
    await start(app)
    with ThreadPoolExecutor(4) as threads:
        asked = [threads.submit(lambda: client.value) for _ in range(4)]
        assert entered.wait(SECONDS)
        on_loop = client.value
        may_finish.set()
    assert [each.result() for each in asked] == [on_loop] * 4
    assert len(creators) == 2


async def test_a_handler_never_searches_for_its_app(app, url, required_options, monkeypatch):
    client = app.dependency(list)

    @app.on_queue("deposits", **required_options)
    async def deposit(message: dict, work: UnitOfWork):
        return [url.value, client.value, await required_options["container"].store.read("a", "b")]

    search = Mock()
    monkeypatch.setattr(access, "_visible_apps", search)
    outcome = await Harness(app, settings={"MailUrl": "fake"}).send("deposits", {"account_id": "a"})
    assert (outcome.result, search.call_count) == (["fake", [], None], 0)


COMMAND = """
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp()
url = app.setting("MailUrl")
"""


def test_a_command_runs_the_apps_code_with_the_settings_of_its_target(tmp_path, monkeypatch):
    seen, close = [], Services.close

    async def read_and_close(services):
        seen.append(services.runtime.declarations.settings["MailUrl"].value)
        await close(services)

    monkeypatch.setattr(Services, "close", read_and_close)
    (tmp_path / "function_app.py").write_text(COMMAND)
    (tmp_path / "target.json").write_text('{"Values": {"MailUrl": "target"}}')
    run_in(tmp_path, "dead-letters", "list", "--settings", "target.json")
    assert seen == ["target"]
