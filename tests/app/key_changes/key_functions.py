"""Key functions in many forms, for the tests of their digests. It imports only the standard library."""

# ruff: noqa: UP025
# fmt: off
import dataclasses
import enum
import functools
import hashlib
from os.path import normpath
from typing import NamedTuple

PREFIX = f"{'shop'}-{1:>{3}}"
NEW_IN_UNICODE_16 = "\U0001fae9"


class Region(enum.StrEnum):
    EU = "eu"


class Pair(NamedTuple):
    left: str


@dataclasses.dataclass(slots=True)
class Order:
    id: str
    KIND = f"{'order'}"

    @classmethod
    def of(cls, message):
        return cls(f"{message['id']}")


def closing_over(value):
    return lambda m: (m, value)


def with_defaults(m, width=8, *parts, fill="0", **options):
    def padded(text, /, to=width, *, by, side=None):
        return text.rjust(to, by)

    return padded(m["id"], by=fill)


def with_type_parameters[T](m: T) -> T:
    type Both[U] = tuple[T, U]

    def first[V: str, *Rest, **Options](values: Both[V]) -> V:
        return values[0]

    class Box[W]:
        item: W

    return first(m), Box


def with_statements(m):
    match m:
        case {"id": str(id), **rest} if not rest:
            return id
        case [None, *_] | Pair(left=""):
            raise ValueError from None
    try:
        with m as opened:
            ids = {**opened, "ids": ...}
    except* (KeyError, TypeError):
        ids = None
    return ids


def with_local_annotation():
    kind = str

    def key(m):
        id: kind = m["id"]
        return id

    return key


@functools.cache
def cached(m):
    return hashlib.sha256(m[1:-1:2] + b"\xff").hexdigest()


FUNCTIONS = {
    "plain": lambda m: m["id"],
    "other quotes inside": lambda m: f"{m['tenant']}-{m['id']}",
    "same quotes inside": lambda m: f"{m["tenant"]}'s {m["id"]}",
    "nested f-strings": lambda m: f"{f"{m['a']}{f'{m["b"]}'}"}",
    "format spec": lambda m: f"{m.id:08d}",
    "empty format spec": lambda m: f"{m.id:}",
    "nested format spec": lambda m: f"{m.id:{m.width}}{m.cents:>{m.width}.{2}f}",
    "escape in a format spec": lambda m: f"{m.id:\t>8}{m.id:\N{BULLET}<8}",
    "conversions": lambda m: f"{m.a!r}{m.b!s:>4}{m.c!a}",
    "equals sign": lambda m: f"id {m.id = } {m.a=:>4}{m.b=!s}",
    "joined literals": lambda m: "" f"{m.id}" "" "a" f"b{{" f"" u"c",
    "backslash inside": lambda m: f"{'\n'.join(m.ids)}\n",
    "numbers": lambda m: (m.id, 1, 1.0, True, 1j, 1e999, -0.0, 10**20, None),
    "new character": lambda m: m.id + "\U0001fae9é",
    "new character in a constant": lambda m: m.id + NEW_IN_UNICODE_16,
    "new character in a closure": closing_over("\U0001fae9"),
    "comprehensions": lambda m: [{k: v for k, v in each if (n := v) and n > 0} for each in m],
    "constant": lambda m: PREFIX + m.id,
    "classes": lambda m: (Region.EU.value, Pair(m.id).left, Order.of(m).id, Order.KIND),
    "standard function": lambda m: normpath(m.path),
    "built-in method": str.lower,
    "partial": functools.partial(with_defaults, width=4),
    "defaults": with_defaults,
    "type parameters": with_type_parameters,
    "statements": with_statements,
    "local annotation": with_local_annotation(),
    "cached": cached,
    "first on its line": lambda m: "all", "second on its line": lambda m: m.id, "third on its line": lambda m: None,
    "returns a lambda": lambda m: lambda: m.id,
    "conditional first": lambda m: "a" if m else "b", "or second": lambda m: m.a or m.b, "tuple": lambda m: (1, 2),
}
