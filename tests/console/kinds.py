"""Generates each kind of next step, and finds each kind of problem that the operations can report."""

import ast
from dataclasses import fields, is_dataclass, replace
from importlib import import_module
from pathlib import Path

from shared import operations
from shared.operations.commands import Action, Command, Filters, NamedProperty, Part, Placeholder
from shared.operations.next_steps import Step
from shared.operations.risks import Risk, RiskKind
from tests.support.hotel_jobs import DUE

_FOR_GROUPS = [{"names": (), "filters": Filters("bookings", "Refused", "room")}, {"names": (), "selects_all": True}]
_VARIANTS = {
    Action.EXPLAIN: [{"always_ends_options": True}],
    Action.LIST_DOCUMENTS: [{"names": ("rooms",)}, {"names": ("rooms", "1")}],
    Action.LIST_MESSAGES: _FOR_GROUPS[:1],
    Action.SHOW_MESSAGE: [{"shows_body": True}, {"saves_body": True}],
    Action.RESUBMIT: [
        *_FOR_GROUPS,
        {"beyond_retention": True},
        {"edits": (*Part, NamedProperty("Reference"))},
        {"to": "stays"},
        {"to": Placeholder.CONSUMER},
        {"accepted": tuple(RiskKind)},
    ],
    Action.RESOLVE: [
        {"operand": "charge", "is_done": True},
        {"operand": "charge", "is_done": False, "corrects": True},
        {"operand": "charge", "is_done": False, "names": ("one", "other")},
    ],
    Action.RELEASE: [{"operand": "2100-01-01T00:00:00Z"}],
    Action.REPAIR: [{"without": "m0"}],
    Action.SHOW_OUTBOX: [{"shows_body": True}],
    Action.SEND: _FOR_GROUPS[1:],
    Action.RETRY: [{"time": DUE, "partition": "1"}],
    Action.SKIP: [{"until": DUE}, {"until": Placeholder.TIME}],
}
"""The options with which each action is generated, besides none."""


def every_step(name, source="dead-letters"):
    """Return a step for each command on the item `name`, then one with all of them as its alternatives."""
    commands = [
        replace(Command(action, (name,), source), **options)
        for action in Action
        for options in ({}, *_VARIANTS.get(action, ()))
    ]
    steps = [Step("Take this step.", command) for command in commands]

    elaborate = Step(
        "Compare it with `status`.",
        commands[0],
        caveat="A rename is under way.",
        facts="Its key is known.",
        preparation=commands[1],
        takes_many=True,
        for_all=commands[2],
        present="It now fails for another cause.",
        only_clears=True,
        is_irreversible=True,
        accepts=[Risk(RiskKind.DUPLICATE, "It is applied twice.")],
    )
    for step in steps:
        elaborate = elaborate.or_else(step)
    return [*steps, elaborate]


def with_step(value, step):
    """Put `step` in the place of each step in a page's values. A value without any is returned as it is."""
    if isinstance(value, Step):
        return step
    if isinstance(value, list | tuple):
        changed = _changed(enumerate(value), step)
        return [changed.get(at, item) for at, item in enumerate(value)] if changed else value
    if isinstance(value, dict):
        changed = _changed(value.items(), step)
        return value | changed if changed else value
    if is_dataclass(value) and not isinstance(value, type):
        changed = _changed(((field.name, getattr(value, field.name)) for field in fields(value) if field.init), step)
        return replace(value, **changed) if changed else value
    return value


def _changed(pairs, step):
    return {key: new for key, old in pairs if (new := with_step(old, step)) is not old}


def values_given(base, field):
    """Return each value that the operations pass as `field` when they create a `base` or one of its subclasses.

    An expression whose values only a run can tell is returned as its source text.
    """
    root = Path(operations.__file__).parent
    position = [each.name for each in fields(base)].index(field)
    found = set()

    for file in root.rglob("*.py"):
        module = import_module(".".join((operations.__name__, *file.relative_to(root).with_suffix("").parts)))
        names = vars(module)
        for function in ast.walk(ast.parse(file.read_text())):
            if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                continue
            for call in ast.walk(function):
                called = isinstance(call, ast.Call) and names.get(ast.unparse(call.func))
                if isinstance(called, type) and issubclass(called, base):
                    [given] = [each.value for each in call.keywords if each.arg == field] or [call.args[position]]
                    found |= _values_of(given, function, names)
    return found


def _values_of(expression, function, names):
    if isinstance(expression, ast.IfExp):
        return _values_of(expression.body, function, names) | _values_of(expression.orelse, function, names)

    text = ast.unparse(expression)
    assignments = [node for node in ast.walk(function) if isinstance(node, ast.Assign)]
    assigned = [node.value for node in assignments if ast.unparse(node.targets[0]) == text]
    if assigned:
        return {value for node in assigned for value in _values_of(node, function, names)}
    try:
        return {eval(text, dict(names))}  # noqa: S307 - a constant of the library
    except NameError:
        return {text}
