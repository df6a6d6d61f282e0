"""A suggested step has a command that can be run, and says when that cannot be undone."""

import pytest

from shared.operations.commands import STATUS, Action, Command, explaining, saving_body
from shared.operations.next_steps import IRREVERSIBLE, Step, or_accepting, without_accepting
from shared.operations.risks import Risk, RiskKind


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (Command(Action.SEND, ("a",)), "outbox send a --why REASON"),
        (Command(Action.SEND, ("-a",)), "outbox send --why REASON -- -a"),
        (explaining("a"), "explain -- a"),
        (saving_body("parked", "a"), "parked show a --save-body FILE"),
    ],
)
def test_a_command_has_a_placeholder_for_each_value_and_no_name_that_reads_as_an_option(command, words):
    assert command.arguments == tuple(words.split())


@pytest.mark.parametrize(
    ("action", "is_irreversible", "warns"),
    [(Action.SEND, False, False), (Action.SEND, True, True), (Action.DISCARD_OUTBOX, False, True)],
)
def test_a_step_says_if_it_or_its_command_cannot_be_undone(action, is_irreversible, warns):
    step = Step("Do it.", Command(action, ("a",)), is_irreversible=is_irreversible)

    assert (IRREVERSIBLE in step.text) is warns


@pytest.mark.parametrize("risks", [(), (Risk(RiskKind.DUPLICATE, "It is applied twice."),)])
def test_removing_the_choice_that_accepts_risks_keeps_the_other_alternatives(risks):
    step = Step("Send it.", Command(Action.SEND, ("a",)), Step("Wait.", STATUS))

    assert without_accepting(or_accepting(step, risks)) == (step, risks)
