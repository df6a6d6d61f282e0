"""`topology` adds the rule for messages without a subject where it helps, and removes it where it would do harm."""

import pytest

from shared.app import Topology
from shared.app.topology.rules import NO_SUBJECT_RULE

from .test_renamed_sources import FILE, declare, editing  # noqa: F401

# ruff: noqa: F811

AUDIT = 'on_subscription("events", "audit"'
ENTRY = "topics.events.subscriptions.audit"
NONE = {None, ""}


def selected(topic="events"):
    return set(Topology.read(FILE).topic(topic).subscriptions["audit"].selected_subjects)


def rules(topic="events"):
    return Topology.read(FILE).topic(topic).subscriptions["audit"].rules


def test_a_new_subscription_gets_the_rule_and_keeps_it_with_a_further_subject(declare):
    declare(f'{AUDIT}, subject="A"')
    assert selected() == {"A", *NONE}

    declare(f'{AUDIT}, subject=["A", "B"]')
    assert selected() == {"A", "B", *NONE}


def test_a_new_subscription_with_sessions_gets_it_too(declare):
    declare(f'{AUDIT}, subject="A", sessions=True')

    assert selected() == {"A", *NONE}


@pytest.mark.parametrize(
    "listed",
    [{}, {"topology-default": {"sqlExpression": "1=1"}}, {"a": {"correlationFilter": {"label": "A"}}}],
    ids=["no rule", "1=1", "a subject"],
)
def test_an_existing_subscription_with_sessions_does_not_get_it(declare, listed):
    declare(f"{AUDIT}, sessions=True")
    with editing(ENTRY) as entry:
        entry["rules"] = listed

    declare(f'{AUDIT}, subject=["A", "B"], sessions=True')

    assert selected() == {"A", "B"}


def test_a_renamed_subscription_with_sessions_is_new(declare):
    declare(f'{AUDIT}, subject="A", sessions=True')
    with editing(ENTRY) as entry:
        del entry["rules"][NO_SUBJECT_RULE]

    declare('on_subscription("news", "audit", renamed_from="events", subject="A", sessions=True')

    assert (selected(), selected("news")) == ({"A"}, {"A", *NONE})


def test_a_subscription_whose_rules_lack_it_stays_so(declare):
    declare(f'{AUDIT}, subject="A"')
    with editing(ENTRY) as entry:
        del entry["rules"][NO_SUBJECT_RULE]

    declare(f'{AUDIT}, subject=["A", "B"]')

    assert selected() == {"A", "B"}


@pytest.mark.parametrize("for_all", [{}, {"topology-default": {"sqlExpression": "1=1"}}], ids=["no rule", "1=1"])
def test_a_subscription_that_got_every_message_gets_it_with_its_first_subject(declare, for_all):
    declare(AUDIT)
    with editing(ENTRY) as entry:
        entry["rules"] = for_all

    declare(f'{AUDIT}, subject="A"')

    assert selected() == {"A", *NONE}


def delete_the_rules_for_subjects():
    with editing(ENTRY) as entry:
        entry["rules"] = {NO_SUBJECT_RULE: entry["rules"][NO_SUBJECT_RULE]}


def test_it_is_not_left_as_the_only_rule(declare):
    declare(f'{AUDIT}, subject="A"')
    delete_the_rules_for_subjects()

    warnings = declare(AUDIT)

    assert rules() == {}
    assert "To receive every message" in warnings


@pytest.mark.parametrize("sessions", [False, True])
def test_the_only_subject_can_be_replaced(declare, sessions):
    declare(f'{AUDIT}, subject="A", sessions={sessions}')
    delete_the_rules_for_subjects()

    declare(f'{AUDIT}, subject="B", sessions={sessions}')

    assert selected() == {"B", *NONE}


def test_a_renamed_subscription_without_subjects_inherits_no_rule(declare):
    declare(f'{AUDIT}, subject="A"')

    declare('on_subscription("news", "audit", renamed_from="events"')

    assert rules("news") == {}
