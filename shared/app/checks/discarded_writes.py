"""Finds a write that a handler always discards, because its next step is to reject the message.

Such a write was meant to record or announce the refusal. A handler that writes, and rejects only under a further
condition, relies on the rollback and is correct.
"""

import ast
import inspect
import textwrap
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import takewhile
from types import FunctionType

from ...idempotency.errors import Rejection, Superseded
from ..declarations import ConsumerDeclaration

_WRITES = ("create", "upsert", "replace", "delete", "publish")
_DISCARDED = (
    "{write} never takes effect, because the {error} that is raised after it discards all of the handler's writes and "
    "messages. To keep them, return instead of raising. Otherwise remove the call."
)


def discarded_writes(declaration: ConsumerDeclaration) -> Iterator[str]:
    handler = inspect.unwrap(declaration.handler)
    if declaration.options.latest_state or not inspect.isfunction(handler):
        return

    # Most handlers lack one of the two, and then their source is not parsed.
    rejections = _rejections_named_by(handler)
    if not rejections or set(_WRITES).isdisjoint(handler.__code__.co_names):
        return

    try:
        definition = ast.parse(textwrap.dedent(inspect.getsource(handler))).body[0]
    except (OSError, SyntaxError):  # There is no source, or it cannot be parsed apart from its surroundings.
        return

    parameters = list(inspect.signature(handler).parameters)
    if isinstance(definition, ast.FunctionDef | ast.AsyncFunctionDef) and len(parameters) > 1:
        yield from _Search({f"{parameters[1]}.{method}" for method in _WRITES}, rejections).block(definition.body)


def _rejections_named_by(handler: FunctionType) -> set[str]:
    def is_rejection(name: str) -> bool:
        value = handler.__globals__.get(name)
        return isinstance(value, type) and issubclass(value, Rejection | Superseded)

    return set(filter(is_rejection, handler.__code__.co_names))


@dataclass(frozen=True, slots=True)
class _Search:
    writes: Collection[str]
    rejections: Collection[str]

    def block(self, statements: Sequence[ast.stmt], caught: ast.expr | None = None) -> Iterator[str]:
        """Search a block whose exceptions leave the handler. `caught` is what a bare `raise` raises there."""
        *earlier, last = statements
        if isinstance(last, ast.Raise) and (error := _name_of(last.exc or caught)) in self.rejections:
            unconditional = takewhile(lambda each: isinstance(each, ast.Expr | ast.Assign), reversed(earlier))
            called = dict.fromkeys(_name_of(each.value) for each in unconditional if isinstance(each, ast.Expr))
            yield from (_DISCARDED.format(write=name, error=error) for name in called if name in self.writes)

        for statement in statements:
            yield from self._inner_blocks(statement, caught)

    def _inner_blocks(self, statement: ast.stmt, caught: ast.expr | None) -> Iterator[str]:
        """The body of a `try`, a `with` or a function is left out, because the handler may catch what it raises."""
        match statement:
            case ast.If() | ast.For() | ast.AsyncFor() | ast.While():
                for block in filter(None, (statement.body, statement.orelse)):
                    yield from self.block(block, caught)
            case ast.Match():
                for case in statement.cases:
                    yield from self.block(case.body, caught)
            case ast.Try():
                for clause in statement.handlers:
                    yield from self.block(clause.body, clause.type)


def _name_of(expression: ast.expr | None) -> str:
    """Return the dotted name that an expression is, or that it calls."""
    named = expression.func if isinstance(expression, ast.Call) else expression
    return ast.unparse(named) if named else ""
