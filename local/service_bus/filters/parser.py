"""From the text of a SQL filter to the expression it stands for.

Source of grammar and length: Microsoft, "Subscription rule SQL filter syntax", "Service Bus quotas".
"""

import math
from typing import TYPE_CHECKING, Any

from .expressions import (
    COMPARISONS,
    ApplicationProperty,
    Both,
    Comparison,
    Constant,
    Either,
    Exists,
    In,
    IsNull,
    Like,
    Not,
    Operand,
    Predicate,
    Property,
    ServiceProperty,
)
from .properties import BY_LOWER_NAME
from .tokens import FilterInvalid, Kind, Token, tokens

if TYPE_CHECKING:
    from typing import TypeIs  # not in Python 3.12

LONGEST_EXPRESSION = 1024  # characters
DEEPEST_NESTING = 50  # parentheses inside parentheses; ours, so that no expression exhausts the stack
LONG_LIMIT = 2**63
PREDICATES = (Comparison, IsNull, Exists, In, Like, Not, Both, Either)
ARITHMETIC = ("+", "-", "*", "/", "%")


def parse_filter(expression: str) -> Predicate:
    """The predicate an expression stands for; raises FilterInvalid."""
    if len(expression) > LONGEST_EXPRESSION:
        raise FilterInvalid(f"it has {len(expression)} characters; {LONGEST_EXPRESSION} are allowed")
    parser = _Parser(list(tokens(expression)))
    predicate = _predicate(parser.either(), parser.next)
    if parser.next.kind is not Kind.END:
        raise parser.unexpected()
    return predicate


class _Parser:
    """Recursive descent, a method a rule of the grammar; every one leaves `next` behind what it has read."""

    def __init__(self, words: list[Token]) -> None:
        self._words = words
        self._position = 0
        self._depth = 0

    @property
    def next(self) -> Token:
        """The word that comes next."""
        return self._words[self._position]

    def either(self) -> Operand | Predicate:
        """One or several, with OR between them."""
        first = self._both()
        if not self._is(Kind.KEYWORD, "OR"):
            return first
        predicates = [_predicate(first, self.next)]
        while self._take(Kind.KEYWORD, "OR"):
            predicates.append(_predicate(self._both(), self.next))
        return Either(tuple(predicates))

    def unexpected(self) -> FilterInvalid:
        """The error that the next word cannot stand where it stands."""
        word = self.next
        if word.kind is Kind.SYMBOL and word.text in ARITHMETIC:
            return FilterInvalid(f"arithmetic ({word.text!r}) is not offered by the local broker")
        return FilterInvalid(f"{word.text!r} is not expected at position {word.position}")

    def _both(self) -> Operand | Predicate:
        first = self._not()
        if not self._is(Kind.KEYWORD, "AND"):
            return first
        predicates = [_predicate(first, self.next)]
        while self._take(Kind.KEYWORD, "AND"):
            predicates.append(_predicate(self._not(), self.next))
        return Both(tuple(predicates))

    def _not(self) -> Operand | Predicate:
        negations = 0
        while self._take(Kind.KEYWORD, "NOT"):
            negations += 1
        inner = self._comparison()
        if not negations:
            return inner
        predicate = _predicate(inner, self.next)
        return Not(predicate) if negations % 2 else predicate

    def _comparison(self) -> Operand | Predicate:
        left = self._operand()
        if _is_predicate(left):
            return left
        if self.next.kind is Kind.SYMBOL and self.next.text in COMPARISONS:
            sign = self._advance().text
            return Comparison(left, sign, _value(self._operand(), self.next))
        if self._take(Kind.KEYWORD, "IS"):
            negated = self._take(Kind.KEYWORD, "NOT")
            self._require(Kind.KEYWORD, "NULL")
            return _negate(IsNull(_property(left, self.next)), negated)
        negated = self._take(Kind.KEYWORD, "NOT")
        if self._take(Kind.KEYWORD, "IN"):
            return _negate(In(left, self._choices()), negated)
        if self._take(Kind.KEYWORD, "LIKE"):
            pattern = _value(self._operand(), self.next)
            return _negate(Like(left, pattern, self._escape()), negated)
        if negated or (self.next.kind is Kind.SYMBOL and self.next.text in ARITHMETIC):
            raise self.unexpected()
        return left

    def _choices(self) -> tuple[Operand, ...]:
        self._require(Kind.SYMBOL, "(")
        choices = [_value(self._operand(), self.next)]
        while self._take(Kind.SYMBOL, ","):
            choices.append(_value(self._operand(), self.next))
        self._require(Kind.SYMBOL, ")")
        return tuple(choices)

    def _escape(self) -> str | None:
        if not self._take(Kind.KEYWORD, "ESCAPE"):
            return None
        word = self._advance()
        if word.kind is not Kind.STRING or len(word.text) != 1:
            raise FilterInvalid(f"an escape is a string of one character, not {word.text!r}")
        return word.text

    def _operand(self) -> Operand | Predicate:
        if self._take(Kind.SYMBOL, "("):
            self._depth += 1
            if self._depth > DEEPEST_NESTING:
                raise FilterInvalid(f"more than {DEEPEST_NESTING} parentheses inside each other")
            inner = self.either()
            self._require(Kind.SYMBOL, ")")
            self._depth -= 1
            return inner
        if self._take(Kind.KEYWORD, "EXISTS"):
            self._require(Kind.SYMBOL, "(")
            operand = _property(self._operand(), self.next)
            self._require(Kind.SYMBOL, ")")
            return Exists(operand)
        if self._is(Kind.NAME):
            return self._named()
        return Constant(self._constant())

    def _named(self) -> Property:
        scope = self._advance()
        if self._is(Kind.SYMBOL, "("):
            raise FilterInvalid(f"functions ({scope.text!r}) are not offered by the local broker")
        if not self._take(Kind.SYMBOL, "."):
            return ApplicationProperty(scope.text.lower())
        name = self._advance()
        if name.kind is not Kind.NAME:
            raise FilterInvalid(f"{name.text!r} at position {name.position} is not the name of a property")
        match scope.text.lower():
            case "user":
                return ApplicationProperty(name.text.lower())
            case "sys" if name.text.lower() in BY_LOWER_NAME:
                return ServiceProperty(BY_LOWER_NAME[name.text.lower()])
            case "sys":
                raise FilterInvalid(f"the property {name.text!r} does not exist or is not allowed")
            case _:
                raise FilterInvalid(f"{scope.text!r} is not a scope; there are sys and user")

    def _constant(self) -> str | int | float | bool | None:
        sign = -1 if self._take(Kind.SYMBOL, "-") else 1
        signed = sign < 0 or self._take(Kind.SYMBOL, "+")
        word = self.next
        match word.kind, word.text:
            case Kind.INTEGER, text:
                constant: str | int | float | bool | None = _integer(text, sign)
            case Kind.FLOAT, text:
                constant = _float(text, sign)
            case Kind.STRING, text if not signed:
                constant = text
            case Kind.KEYWORD, ("TRUE" | "FALSE") as text if not signed:
                constant = text == "TRUE"
            case Kind.KEYWORD, "NULL" if not signed:
                constant = None
            case _:
                raise self.unexpected()
        self._advance()
        return constant

    def _advance(self) -> Token:
        word = self.next
        if word.kind is not Kind.END:
            self._position += 1
        return word

    def _is(self, kind: Kind, text: str | None = None) -> bool:
        return self.next.kind is kind and text in (None, self.next.text)

    def _take(self, kind: Kind, text: str) -> bool:
        found = self._is(kind, text)
        if found:
            self._advance()
        return found

    def _require(self, kind: Kind, text: str) -> None:
        if not self._take(kind, text):
            raise self.unexpected()


def _is_predicate(node: Operand | Predicate) -> "TypeIs[Predicate]":
    return isinstance(node, PREDICATES)


def _negate(predicate: Predicate, negated: bool) -> Predicate:
    return Not(predicate) if negated else predicate


def _predicate(node: Operand | Predicate, behind: Token) -> Predicate:
    if not _is_predicate(node):
        raise FilterInvalid(f"what stands before position {behind.position} is a value, not a condition")
    return node


def _value(node: Operand | Predicate, behind: Token) -> Operand:
    if _is_predicate(node):
        raise FilterInvalid(f"what stands before position {behind.position} is a condition, not a value")
    return node


def _property(node: Any, behind: Token) -> Property:
    if not isinstance(node, ApplicationProperty | ServiceProperty):
        raise FilterInvalid(f"what stands before position {behind.position} is not a property")
    return node


def _integer(text: str, sign: int) -> int:
    number = sign * int(text)
    if not -LONG_LIMIT <= number < LONG_LIMIT:
        raise FilterInvalid(f"{text} is too large for 64 bits")
    return number


def _float(text: str, sign: int) -> float:
    number = sign * float(text)
    if math.isinf(number):
        raise FilterInvalid(f"{text} is too large for a double")
    return number
