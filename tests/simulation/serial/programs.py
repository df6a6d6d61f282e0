"""Random handlers, and the scenario in which they run.

No handler guards a read, or reads a lock before a query. Choice 0 is always the simplest.
"""

from dataclasses import dataclass
from functools import cached_property, partial
from itertools import combinations

from shared.testing.verifier.choices import Choices

ACCOUNTS = ("a", "b")
HOLDS = ("x", "y")
HELD = {"status": "held"}
CANCELLED = {"status": "cancelled"}
INITIAL = {
    "a": {"id": "a", "value": 0},
    "x": {"id": "x", "value": 0, **HELD},
}
_CONSUMERS = (("queue",) * 2, ("queue",) * 6, ("hub",), ("hub",), ("hub", "queue", "queue"), ("hub",) * 3)
_SPECIAL_CONSUMERS = (("payer",), ("payer", "payer"), ("payer", "queue"), ("entity",) * 2, ("entity", "payer", "hub"))
"""A "payer" makes external calls, and an "entity" consumer has `entity_id=`."""
_QUERIES = ("count", "count", "find")
_WRITES = ("update", "update", "toggle", "toggle", "toggle", "overwrite", "overwrite", "create")
_CENSUS = (("count", HELD), ("overwrite", "census"))
"""A handler that has no condition on any document."""
_AFTER_ASKING = (("overwrite", "census"), ("overwrite", "census"), ("exit", "Refused"))
_EXITS = ("Refused", "Refused", "Stale", "Processed")
_PAUSES = (0, 0, 0.01, 0.06, 0.255)
"""Seconds. The last ends just after the handler has lost its turn, while its group is being committed."""

_CALL_SECONDS = (0.02, 0.4)

type Program = tuple[tuple[str, object], ...]
"""Each statement is a verb and its argument. `run` defines the verbs."""


@dataclass(frozen=True)
class Batch:
    """The messages of one invocation. Only the consumer "hub" can get more than one."""

    consumer: str
    instance: int
    arrives_at: float
    programs: dict[str, Program]


@dataclass(frozen=True)
class Scenario:
    consistency: str
    batches: list[Batch]

    @cached_property
    def programs(self):
        return {message: program for batch in self.batches for message, program in batch.programs.items()}

    def __str__(self):
        lines = [f"{self.consistency} consistency, starting with {list(INITIAL.values())}"]
        for batch in self.batches:
            lines.append(f"{batch.consumer} on instance {batch.instance} at {batch.arrives_at} s")
            for message, program in batch.programs.items():
                lines.append(f"  {message}: " + "; ".join(f"{verb} {argument}" for verb, argument in program))
        return "\n".join(lines)


def among(choices: Choices, options):
    return options[choices.pick(len(options))]


def draw(choices: Choices) -> Scenario:
    consistency = among(choices, ("Strong", "Session", "Table"))
    batches = among(choices, (_draw_plain, _draw_plain, _draw_special, _draw_special, _draw_moves))(choices)
    if consistency == "Table" and any(batch.consumer == "payer" for batch in batches):
        consistency = "Strong"  # a table allows no effects
    return Scenario(consistency, batches)


def _draw_plain(choices):
    return _draw_batches(choices, _CONSUMERS)


def _draw_special(choices):
    return _draw_batches(choices, _SPECIAL_CONSUMERS)


def _draw_moves(choices):
    """Handlers that each add a hold unless there is one in either status, while others move it between the two."""
    batches = []
    for number in range(among(choices, (2, 3, 4))):
        first, second = among(choices, ((HELD, CANCELLED), (CANCELLED, HELD)))
        asking = (("count", first), ("count", second), among(choices, _AFTER_ASKING))
        programs = [(("flip", "x"),)] * among(choices, (1, 3)) if number % 2 else [asking]
        messages = {f"m{number}{position}": program for position, program in enumerate(programs)}
        arrivals = (among(choices, (0, 0.004, 0.02, 0.03, 0.05)) for _ in messages)
        batches += [Batch("queue", number, at, {id: messages[id]}) for id, at in zip(messages, arrivals, strict=True)]
    return batches


def _draw_batches(choices, mixes):
    instances = among(choices, (1, 1, 2, 3))
    # A scenario with few documents or one kind of consumer reaches rare races more often than an even mix.
    ids = among(choices, (ACCOUNTS, HOLDS, HOLDS, ACCOUNTS + HOLDS))
    consumers = among(choices, mixes) + ("second writer",) * among(choices, (0, 1, 1, 2))
    if "payer" in consumers:
        consumers += ("auditor",) * choices.pick(2)
    batches = []
    for number, consumer in enumerate(consumers):
        instance = choices.pick(instances)
        if consumer == "second writer":
            arrives_at = among(choices, (0.01, 0.02, 0.04, 0.15))
            programs = [_draw_writer(choices, ids)]
        elif consumer == "auditor":
            arrives_at = among(choices, (0.08, 0.2))
            programs = [(*(("read", id) for id in ids), ("exit", among(choices, _EXITS[1:3])))]
        else:
            arrives_at = among(choices, (0, 0, 0.004, 0.03))
            programs = _draw_hub_batch(choices, ids) if consumer == "hub" else [_DRAWERS[consumer](choices, ids)]
        messages = {f"m{number}{position}": program for position, program in enumerate(programs)}
        batches.append(Batch(consumer, instance, arrives_at, messages))
    return batches


def _draw_writer(choices, ids):
    """A quick handler that changes one or two documents."""
    changed = among(choices, [*combinations(ids, 1), *combinations(ids, 2)])
    reads = among(choices, ((), (), *((("read", id),) for id in ids)))
    return (*reads, *((among(choices, ("toggle", "overwrite")), id) for id in changed))


def _draw_hub_batch(choices, ids):
    programs = []
    for _ in range(among(choices, (1, 2, 3))):
        if choices.pick(2):
            programs.append(_draw_onlooker(choices, ids))
        is_census = ids != ACCOUNTS and choices.pick(3) == 2
        programs.append(_CENSUS if is_census else _draw_program(choices, ids))
    return programs


def _draw_onlooker(choices, ids):
    """A handler that does not depend on what it has read."""
    glances = [("glance", id) for id in ids]
    reads = among(choices, (glances[:1], glances, glances, [("browse", HELD)]))
    writes = among(choices, ([], [("overwrite", "last-view")]))
    return (*reads, ("pause", among(choices, _PAUSES[-2:])), *writes)


def _draw_program(choices, ids):
    verbs = ("read", "read", "read", *_WRITES, *(() if ids == ACCOUNTS else _QUERIES))
    statements, written = [], set()
    for _ in range(among(choices, (1, 2, 3, 4))):
        verb, id = among(choices, verbs), among(choices, ids)
        if id in written and verb in _WRITES:
            continue  # the library refuses some second writes, such as a delete after a blind upsert
        statements.append((verb, HELD if verb in _QUERIES else id))
        if verb == "create":
            break  # if the document exists, only the commit finds out
        if verb in _WRITES:
            written.add(id)
        seconds = among(choices, _PAUSES)
        if seconds:
            statements.append(("pause", seconds))
        if choices.pick(3) == 2:
            statements.append(("exit if odd", among(choices, _EXITS)))
    return tuple(statements)


def _draw_payer(choices, ids):
    """A handler with one or two calls, anywhere before a `create`, which has to come last."""
    statements = list(_draw_program(choices, ids))
    if choices.pick(2):
        statements.insert(0, ("read", among(choices, ids)))

    for _ in range(among(choices, (1, 1, 2))):
        places = len(statements) + (statements[-1][0] != "create")
        statements.insert(places - 1 - choices.pick(places), ("call", among(choices, _CALL_SECONDS)))
    return tuple(statements)


def _draw_entity(choices, ids):
    return ("create own", None), *_draw_program(choices, ids)


_DRAWERS = {"queue": _draw_program, "payer": _draw_payer, "entity": _draw_entity}


async def run(message: str, program: Program, work, pause) -> tuple[str, list[int]]:
    """Run a program on a unit of work or on the model. Return its ending, and the values that it depended on."""
    seen = []
    for position, (verb, argument) in enumerate(program):
        # What is written depends on the writer and on all that it has seen, so a wrong read spreads.
        value = sum(seen) + int(message.removeprefix("m")) + 1
        match verb:
            case "pause":
                await pause(argument)
            case "exit if odd":
                if sum(seen) % 2:
                    return argument, seen
            case "exit":
                return argument, seen
            case "call":
                # The provider answers with the request, so a call that was made for other reads shows in the result.
                answer = partial(_answer, value, partial(pause, argument))
                seen.append(await work.effect("call", answer, key=position, request=value))
            case "create own":
                work.create(_document(message, value))
            case "flip":
                document = await work.get(argument)
                work.replace(document | (CANCELLED if document["status"] == "held" else HELD))
            case "glance":
                await work.get(argument)
            case "browse":
                await work.find(argument)
            case "read":
                seen.append(_value_of(await work.get(argument)))
            case "count":
                seen.append(len(await work.find(argument)))
            case "find":
                seen.extend(map(_value_of, await work.find(argument)))
            case "overwrite":
                work.upsert(_document(argument, value))
            case "create":
                work.create(_document(argument, value))
            case "update":
                document = await work.get(argument)
                seen.append(_value_of(document))
                if document:
                    work.replace(document | {"value": document["value"] + value})
            case "toggle":
                document = await work.get(argument)
                seen.append(_value_of(document))
                if document is None:
                    work.create(_document(argument, value))
                elif document["value"] % 2:
                    work.upsert(document | {"value": value, "status": "cancelled"})
                else:
                    work.delete(argument)
    return "Processed", seen


async def _answer(request, wait, _key):
    await wait()
    return request


def _document(id, value):
    return {"id": id, "value": value, **(HELD if id in HOLDS else {})}


def _value_of(document):
    return document["value"] if document else -1
