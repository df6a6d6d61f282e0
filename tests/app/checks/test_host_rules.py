"""Routes and schedules that the Functions host refuses or misreads, and how the worker loads an app."""

import inspect
import json
import runpy
import sys
from types import ModuleType

import azure.functions as func
import pytest
from pydantic import BaseModel

from shared import Occurrence
from shared.app import DeclarationError, IdempotentApp, IdempotentBlueprint
from shared.app.checks.routes_and_schedules import host_problems
from shared.transports import service_bus
from shared.transports.settlement import SettlementConverter


class Profile(BaseModel):
    name: str


async def suspect(message: dict, work): ...


async def tick(occurrence: Occurrence, work): ...


def container(app):
    return app.container("accounts", partition_key="/account")


def with_route(route, app=None, **options):
    app = app or IdempotentApp(database="bank")
    app.on_http(route, container=container(app), partition=lambda _: "a", **options)(suspect)
    return app


def with_timer(schedule, *, strict=False, **options):
    app = IdempotentApp(database="bank", strict=strict)
    app.on_timer(schedule, name="tick", container=container(app), catch_up=True, **options)(tick)
    return app


def add_plain(app, name, trigger):
    app.function_name(name)(trigger(lambda req: None))


def found(app, environment=None, folder=None):
    return [each.function for each in host_problems(app, environment or {}, folder)]


@pytest.mark.parametrize(
    ("route", "rule"),
    [
        ("files/{p:path}", "whole app from starting. ASP.NET has no constraint 'path'"),
        ("orders?x={x}", "query string"),
        ("a/{*p}/b", "catch-all"),
        ("administrators", "starts with 'admin'"),
        ("Runtime-events", "starts with 'runtime'"),
        ("r/{Request}", "fails every request"),
    ],
)
def test_a_refused_route_is_named_with_its_rule(route, rule):
    (problem,) = host_problems(with_route(route), {})
    assert str(problem).startswith(f"suspect: The route {route!r} ")
    assert rule in str(problem)


def test_every_kind_of_route_is_checked_before_and_after_indexing():
    app = with_route("r/{request}", IdempotentApp(database="bank", strict=False))
    app.on_webhook("admin/hook", container=container(app), partition=lambda _: "a", function_name="hook")(suspect)
    app.resource("admin/{id}", name="profile", container=container(app), model=Profile, writable=True)
    app.health("runtime")
    app.openapi("a//b")
    add_plain(app, "admin_report", app.route())
    add_plain(app, "echo", app.route("echo/{req}"))
    add_plain(app, "fine", app.route("orders/admin/{request}"))
    names = ["admin_report", "echo", "get_profile", "health", "hook", "openapi", "put_profile", "suspect"]
    before = host_problems(app, {})
    assert [each.function for each in before] == names
    app.get_functions()
    assert host_problems(app, {}) == before


@pytest.mark.parametrize(
    ("route", "methods", "conflicts"),
    [("Orders/", ["POST"], True), ("orders", None, True), ("orders", ["GET"], False), ("orders/{id}", None, False)],
)
def test_routes_conflict_if_their_text_and_a_method_are_equal(route, methods, conflicts):
    app = with_route("orders")
    add_plain(app, "plain", app.route(route, methods=methods))
    assert ["conflicts with that of plain" in str(each) for each in host_problems(app, {})] == [True] * conflicts


@pytest.mark.parametrize(("http", "problems"), [({}, ["plain"]), ({"routePrefix": ""}, []), (None, [])])
def test_a_leading_slash_is_refused_only_below_a_known_prefix(tmp_path, http, problems):
    if http is not None:
        (tmp_path / "host.json").write_text(json.dumps({"extensions": {"http": http}}))
    app = IdempotentApp()
    add_plain(app, "plain", app.route("/{*route}"))
    assert found(app, folder=tmp_path) == problems


@pytest.mark.parametrize(
    ("schedule", "rule"),
    [
        ("0 0 6 * * 7", "'7' is not a valid weekday. Use numbers from 0 to 6"),
        ("0 0 22-2 * * *", "as 2-22, because ranges do not wrap around. Write 22-23,0-2."),
        ("0 0 0 * * Sat-Sun", "as 0-6"),
        ("0 */90 * * * *", "the first value only"),
        ("0 0 0 1 Ju *", "as June"),
    ],
)
def test_a_refused_or_misread_schedule_is_named_with_its_rule(schedule, rule):
    (problem,) = host_problems(with_timer(schedule), {})
    assert problem.function == "tick"
    assert rule in problem.description


@pytest.mark.parametrize("schedule", ["0 6 * * *", "0 */60 * * * *", "*/10 * 9 * * *", "0 0 0 29 2 *"])
def test_a_schedule_that_works_passes(schedule):
    assert found(with_timer(schedule, strict=True)) == []


def test_the_schedules_of_plain_functions_are_checked_too():
    app = with_timer("*/10 * * * * *")
    for name, schedule in {"often": "* * * * * *", "never": "often", "rarely": "300", "always": "00:00:00"}.items():
        add_plain(app, name, app.timer_trigger("req", schedule))
    assert found(app) == ["always", "never", "rarely"]


@pytest.mark.parametrize(
    ("environment", "problems"),
    [
        ({}, []),
        ({"Billing__Schedule": "0 0 6 * * 0"}, []),
        ({"Billing__Schedule": "@Microsoft.KeyVault(VaultName=v;SecretName=s)"}, []),
        ({"BILLING__SCHEDULE": "0 0 6 * * 7"}, ["tick"]),
    ],
)
def test_a_schedule_in_an_app_setting_is_checked_once_it_is_known(environment, problems):
    assert found(with_timer("%Billing:Schedule%"), environment) == problems


def test_the_worker_refuses_a_route_that_the_host_would_not_load():
    with pytest.raises(DeclarationError, match="suspect: The route 'admin/refused'"):
        with_route("admin/refused").get_functions()


def test_a_wrong_schedule_in_an_app_setting_is_only_logged(monkeypatch, caplog):
    monkeypatch.setenv("Nightly", "0 0 6 * * 7")
    app = IdempotentApp()
    add_plain(app, "nightly", app.timer_trigger("req", "%Nightly%"))

    assert app.get_functions()
    assert [each.levelname for each in caplog.records if "nightly: The schedule" in each.message] == ["ERROR"]


def test_a_blueprint_on_a_plain_app_is_checked(caplog):
    app = func.FunctionApp()
    app.register_functions(with_route("admin/blueprint", IdempotentBlueprint(database="bank", strict=False)))
    assert "suspect: The route 'admin/blueprint'" in caplog.text
    add_plain(app, "plain", app.route("a/{x"))
    assert found(app) == ["plain", "suspect"]


def test_checking_leaves_a_plain_function_its_default_route_and_authorization():
    app = IdempotentApp(func.AuthLevel.ADMIN)
    add_plain(app, "plain", app.route())
    trigger = json.loads(app.get_functions()[0].get_raw_bindings()[0])
    assert (trigger["route"], trigger["authLevel"]) == ("plain", "ADMIN")


@pytest.mark.parametrize(
    ("script", "folders", "expected"),
    [
        ("function_app.py", ["app"], "app"),
        ("function_app.py", ["app", "current"], "app"),
        ("function_app.py", ["current"], "current"),
        ("tool.py", ["app", "current"], "current"),
        ("tool.py", ["app"], "app"),
    ],
)
def test_a_relative_topology_is_found_beside_the_app(tmp_path, monkeypatch, script, folders, expected):
    for name in ("app", "current"):
        (tmp_path / name).mkdir()
    file = tmp_path / "app" / script
    file.write_text('from shared.app import IdempotentApp\napp = IdempotentApp(topology="own.json")')
    monkeypatch.chdir(tmp_path / "current")
    with pytest.raises(DeclarationError, match=r"own\.json"):
        runpy.run_path(str(file))
    for name in folders:
        (tmp_path / name / "own.json").write_text(json.dumps({"database": name}))
    assert runpy.run_path(str(file))["app"].declarations.topology.database == expected


async def test_a_queue_function_needs_no_injection_under_the_classic_worker(monkeypatch):
    calls = []

    async def consume(_consumer, message, settlement, **_):
        calls.append((message, settlement))

    monkeypatch.setitem(sys.modules, "azure_functions_worker", ModuleType("azure_functions_worker"))
    monkeypatch.setattr(service_bus, "consume", consume)
    monkeypatch.setattr(SettlementConverter, "get_client", lambda: "client")
    app = IdempotentApp(database="bank")
    app.on_queue("deposits", container=container(app), partition="account")(suspect)
    function, _ = app.get_functions()
    assert list(inspect.signature(function.get_user_function()).parameters) == ["message"]
    await function.get_user_function()("message")
    assert (function.get_function_name(), calls) == ("suspect", [("message", "client")])
