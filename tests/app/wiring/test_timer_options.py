"""Tests the declarations of timers that are refused, and which timers get `resume_timers`."""

import pytest

from shared.app import DeclarationError, IdempotentApp
from shared.idempotency import Effect, Occurrence

DAILY = "0 0 6 * * *"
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
        (DAILY, {"for_each": {"type": "hire", "status": "out"}}, "selects by status.*catch_up=True"),
        (DAILY, {"for_each": MEMBER, "partition": "step"}, "Remove partition="),
        (DAILY, {"for_each": MEMBER, "key": "/id", "entity_id": "step"}, "marker in each partition"),
        (DAILY, {"for_each": MEMBER, "max_concurrency": 0}, "from 1 to 16"),
        (DAILY, {"for_each": MEMBER, "max_concurrency": 17}, "from 1 to 16"),
        (DAILY, {"max_concurrency": 4}, "without for_each="),
    ],
)
def test_a_mistake_is_refused_with_its_remedy(schedule, options, remedy):
    with pytest.raises(DeclarationError, match=remedy):
        functions(schedule, **options)


@pytest.mark.parametrize(
    ("schedule", "options", "is_resumed"),
    [
        ("0 0 * * * *", {}, True),
        ("0 * * * * *", {"catch_up": True}, True),
        ("0 * * * * *", {"due": due}, True),
        ("0 * * * * *", {"catch_up": False}, False),
        (DAILY, {"catch_up": False, "for_each": MEMBER}, True),
        (DAILY, {"catch_up": False, "effects": [Effect(name="charge")]}, True),
    ],
)
def test_only_a_timer_with_a_record_adds_resume_timers(schedule, options, is_resumed):
    assert ("resume_timers" in functions(schedule, **options)) == is_resumed


@pytest.mark.parametrize(
    "options",
    [
        {"for_each": {"id": "member", "type": "person"}},
        {"for_each": {"kind": "member"}, "catch_up": True},
        {"for_each": {"status": "active"}, "catch_up": False},
    ],
)
def test_a_filter_is_accepted_if_it_lasts_or_the_timer_states_its_intent(options):
    assert "tick" in functions(DAILY, **options)
