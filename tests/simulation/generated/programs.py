"""Small random handlers, and the scenario in which they run. Choice 0 is always the simplest."""

from dataclasses import dataclass
from itertools import count

from shared.testing.verifier.choices import Choices

DOCUMENTS = ("a", "b")
EFFECTS = ("charge", "ship", "refund")
ITEMS = ("x", "y")
_LOCAL = ("append", "read", "upsert", "publish", "delete", "check", "supersede", "publish")
_CALLS = ("call", "call", "call", "optional call", "declined call")


@dataclass(frozen=True, slots=True)
class Statement:
    """`site` is unique in its scenario, except that an `undo` has the site of the call that it reverses."""

    verb: str
    site: int
    target: str = ""
    body: tuple["Statement", ...] = ()
    otherwise: tuple["Statement", ...] = ()

    def __repr__(self) -> str:
        blocks = " else ".join(str(list(block)) for block in (self.body, self.otherwise) if block)
        return " ".join(filter(None, (f"{self.verb}#{self.site}", self.target, blocks)))


@dataclass(frozen=True, slots=True)
class Scenario:
    """Messages of one partition, each with its own program."""

    programs: dict[str, tuple[Statement, ...]]
    has_effects: bool
    guarded: bool
    """Whether every read is guarded, as that of a session's document is."""
    stream: bool
    """One ordered batch, instead of independent messages."""
    copies: int
    honours_keys: bool
    can_look_up: bool
    replica_lags: bool
    feed_is_lost: bool
    """Only the sweep sends published messages."""


def draw(choices: Choices) -> Scenario:
    """The scenario that these choices describe."""
    sites, has_effects = count(), bool(choices.pick(3))
    calls = _CALLS if has_effects else ()

    def among(options):
        return options[choices.pick(len(options))]

    def simple(verb):
        return Statement(verb, next(sites), among(EFFECTS[:2] if verb in _CALLS else DOCUMENTS))

    def block(depth, most):
        return tuple(statement(depth) for _ in range(1 + choices.pick(most)))

    def statement(depth):
        if not depth or not choices.pick(2):
            return simple(among(_LOCAL + calls))
        verb = among(("if", "if", "for", "try", "gather", "task group", *(("reserve",) if calls else ())))
        site, document = next(sites), among(DOCUMENTS)
        match verb:
            case "if" | "try":
                return Statement(verb, site, document if verb == "if" else "", block(depth - 1, 2), block(0, 2))
            case "for":
                return Statement(verb, site, body=block(depth - 1, 2))
            case "reserve":
                call = simple("call")
                undo, take = Statement("undo", call.site, call.target), Statement("append", next(sites), document)
                return Statement("if", site, document, (undo,), (call, take))
        return Statement(verb, site, body=tuple(simple(among(("read", "check", *calls))) for _ in range(among((2, 3)))))

    return Scenario(
        has_effects=has_effects,
        guarded=bool(choices.pick(2)),
        stream=choices.pick(3) == 2,
        copies=among((1, 2)),
        honours_keys=bool(choices.pick(2)),
        can_look_up=bool(choices.pick(2)),
        replica_lags=choices.pick(3) == 2,
        feed_is_lost=choices.pick(3) == 2,
        programs={f"m{number}": block(2, 3) for number in range(among((2, 3)))},
    )
