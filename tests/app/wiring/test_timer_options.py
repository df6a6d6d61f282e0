"""Tests the declarations of timers that are refused, and what a timer adds to its app and needs of its settings."""

from datetime import UTC, datetime, timedelta

import pytest

from shared.app import DeclarationError, IdempotentApp, Runtime
from shared.app.checks.whole_app import setting_problems
from shared.app.topology.model import Topology
from shared.app.wiring.purging import retention_of_copies
from shared.idempotency import Effect, Occurrence
from shared.testing import Harness

DAILY = "0 0 6 * * *"
NEVER = "0 0 5 31 2 *"
FLEX = {"WEBSITE_SKU": "FlexConsumption"}
MEMBER = {"id": "member"}


async def tick(occurrence: Occurrence, work): ...


async def due(now):
    yield Occurrence("tick", now)


def functions(schedule, key="/memberId", **options):
    app = IdempotentApp(database="gym")
    app.on_timer(schedule, name="tick", container=app.container("members", partition_key=key), **options)(tick)
    return [function.get_function_name() for function in app.get_functions()]


@pytest.mark.parametrize(
    ("schedule", "options", "remedy"),
    [
        ("0 0,30 * * * *", {}, "more than 24 times a day.*catch_up=False.*catch_up=True"),
        ("%Schedule%", {}, "comes from an app setting.*catch_up=False.*catch_up=True"),
        ("01:00:00", {"catch_up": True}, "NCRONTAB"),
        (DAILY, {"catch_up": "no"}, "Pass catch_up=True or"),
        (DAILY, {"due": due, "catch_up": True}, "no effect with due="),
        (DAILY, {"due": due, "for_each": MEMBER}, "no effect with due="),
        (DAILY, {"for_each": {}}, "field values"),
        (DAILY, {"for_each": "member"}, "field values"),
        (DAILY, {"for_each": {"id": ["member"]}}, "same filter as `find`"),
        (DAILY, {"for_each": {"type": "hire", "status": "out"}}, "selects by status.*filter_is_fixed=True"),
        ("%Schedule%", {"for_each": {"status": "out"}, "catch_up": True}, "selects by status.*filter_is_fixed=True"),
        (DAILY, {"for_each": {"status": "out"}, "filter_is_fixed": False}, "selects by status"),
        (DAILY, {"for_each": {"status": "out"}, "filter_is_fixed": "no"}, "Pass filter_is_fixed=True"),
        (DAILY, {"filter_is_fixed": True}, "without for_each="),
        (NEVER, {}, "would never run.*disable its function"),
        (NEVER, {"catch_up": False}, "would never run"),
        (DAILY, {"for_each": MEMBER, "partition": "step"}, "Remove partition="),
        (DAILY, {"for_each": MEMBER, "key": "/id", "entity_id": "step"}, "marker in each partition"),
        (DAILY, {"for_each": MEMBER, "max_concurrency": 0}, "from 1 to 16"),
        (DAILY, {"for_each": MEMBER, "max_concurrency": 17}, "from 1 to 16"),
        (DAILY, {"for_each": MEMBER, "max_concurrency": 2.5}, "from 1 to 16"),
        (DAILY, {"max_concurrency": 4}, "without for_each="),
        (DAILY, {"key": "/floor:number"}, "one field for each path"),
    ],
)
def test_a_mistake_is_refused_with_its_remedy(schedule, options, remedy):
    with pytest.raises(DeclarationError, match=remedy):
        functions(schedule, **options)


@pytest.mark.parametrize(
    ("schedule", "options"),
    [
        ("0 0 * * * *", {}),
        ("0 * * * * *", {"catch_up": True}),
        ("0 * * * * *", {"due": due}),
        (NEVER, {"due": due}),
        ("0 0 5 29 2 Mon", {}),
        (DAILY, {"for_each": MEMBER, "key": ["/club", "/memberId"]}),
        ("0 * * * * *", {"catch_up": False}),
        (DAILY, {"catch_up": False, "for_each": MEMBER}),
        (DAILY, {"catch_up": False, "effects": [Effect(name="charge")]}),
    ],
)
def test_every_timer_adds_resume_timers(schedule, options):
    assert "resume_timers" in functions(schedule, **options)


@pytest.mark.parametrize(
    "options",
    [
        {"for_each": {"id": "member", "type": "person"}},
        {"for_each": {"kind": "member"}, "filter_is_fixed": True},
        {"for_each": {"status": "active"}, "catch_up": False},
    ],
)
def test_a_filter_is_accepted_if_it_lasts_or_the_timer_states_its_intent(options):
    assert "tick" in functions(DAILY, **options)


@pytest.mark.parametrize(
    ("fields", "paths"),
    [
        (["id"], ()),
        (["id", "type", "plan.kind"], ("/type/?", "/plan/kind/?")),
        (["member-kind", "_kind", "a.b.c", "type"], ("/type/?",)),
    ],
)
def test_the_fields_of_a_filter_are_indexed_where_that_is_possible(fields, paths):
    app = IdempotentApp(database="gym")
    options = {"for_each": dict.fromkeys(fields, "member"), "filter_is_fixed": True}
    app.on_timer(DAILY, name="tick", container=app.container("members", partition_key="/memberId"), **options)(tick)

    assert app.declarations.topology.container("members").indexed_paths == paths


def test_a_filter_on_a_table_needs_no_index():
    app = IdempotentApp(database="gym")
    members = app.table("members", partition_key="/memberId")
    app.on_timer(DAILY, name="tick", container=members, for_each={"type": "member"})(tick)

    assert "tick" in [function.get_function_name() for function in app.get_functions()]


@pytest.mark.parametrize(
    ("decorator", "source", "options", "days"),
    [
        ("on_timer", DAILY, {}, 400),
        ("on_timer", DAILY, {"catch_up": False}, 28),
        ("on_http", "members", {"partition": "step"}, 28),
    ],
)
def test_only_a_timer_that_catches_up_keeps_its_markers_longer(decorator, source, options, days):
    app = IdempotentApp(database="gym")
    members = app.container("members", partition_key="/memberId")
    getattr(app, decorator)(source, name="tick", container=members, **options)(tick)
    runtime = Runtime(app, {})

    assert runtime.consumers["tick"].consumer.placement.retention.duration.days == days
    assert retention_of_copies(runtime).days == 28


async def test_the_harness_asks_due_only_at_the_times_of_the_schedule():
    app = IdempotentApp(database="gym")
    asked = []

    async def noting(now):
        asked.append(now.hour)
        yield Occurrence("tick", now)

    app.on_timer(DAILY, name="tick", container=app.container("members", partition_key="/memberId"), due=noting)(tick)

    await Harness(app, now=datetime(2027, 1, 1, tzinfo=UTC)).run_timers(timedelta(days=2))

    assert asked == [6, 6]


def app_that_lists(app_settings):
    return IdempotentApp(database="gym", topology=Topology.from_json({"deployment": {"appSettings": app_settings}}))


@pytest.mark.parametrize(
    ("settings", "listed", "problems"),
    [
        (FLEX | {"WEBSITE_TIME_ZONE": "America/New_York"}, {}, 1),
        (FLEX | {"TZ": "Asia/Tokyo"}, {"TZ": {"variable": "TZ"}}, 1),
        (FLEX | {"TZ": "UTC"}, {}, 0),
        (FLEX, {}, 0),
        ({"WEBSITE_SKU": "ElasticPremium", "TZ": "Asia/Tokyo"}, {"TZ": {"variable": "TZ"}}, 0),
        ({"TZ": "Asia/Tokyo"}, {}, 0),
        ({}, {"website_time_zone": {"default": "Europe/Berlin"}}, 1),
        ({}, {"TZ": {"variable": "TZ"}}, 1),
        ({}, {"TZ": {"default": "UTC"}}, 0),
        ({}, {"TZ": "not an entry"}, 0),
        ({}, {"Region": {"default": "Europe/Berlin"}}, 0),
        ({"TZ": "Asia/Tokyo"}, {"TZ": {"variable": "TZ", "default": "UTC"}}, 1),
    ],
)
def test_a_time_zone_is_a_problem_only_on_flex_consumption(settings, listed, problems):
    app = app_that_lists(listed)
    app.on_timer(DAILY, name="tick", container=app.container("members", partition_key="/memberId"))(tick)

    assert len(setting_problems(app, settings)) == problems


def test_a_time_zone_is_no_problem_without_on_timer():
    assert setting_problems(app_that_lists({"TZ": {"variable": "TZ"}}), FLEX | {"TZ": "Asia/Tokyo"}) == []


def test_a_time_zone_on_flex_consumption_does_not_stop_the_app(monkeypatch, caplog):
    for name, value in (FLEX | {"TZ": "Asia/Tokyo"}).items():
        monkeypatch.setenv(name, value)

    assert "tick" in functions(DAILY)
    assert [record.levelname for record in caplog.records if "Remove TZ" in record.message] == ["ERROR"]
