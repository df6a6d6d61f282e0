"""Judges a history by running its programs one at a time. Uses no code of the library.

A commit can count as having happened before an earlier one, so the oracle searches for an order that gives every
committed result, every rejection and the final documents. State number n is the store's documents after the first n
committed messages.
"""

import json
from contextlib import suppress
from dataclasses import dataclass, field

from ..generated.oracle import Violation, require
from .programs import INITIAL, Scenario, run

_COMMITTED = ("Processed", "Duplicate")
_LISTED = ("Unaccounted", "Uncertain")
"""These endings write nothing, and leave a call for an operator. No serial order has to explain them."""


@dataclass(frozen=True)
class Invocation:
    first_state: int
    last_state: int
    outcomes: dict[str, tuple[str, list[int] | None]]
    """The ending and the values seen, in the order of the batch, for each message that got an outcome."""


@dataclass
class History:
    commits: list[tuple[str, list[int]]] = field(default_factory=list)
    """The message and the result of each stored marker."""
    documents: dict[int, dict] = field(default_factory=dict)
    """What each transaction left in the store, by state number."""
    checked: set[int] = field(default_factory=set)
    """The state number before each transaction that counts as having happened at an earlier check of its reads."""
    invocations: list[Invocation] = field(default_factory=list)


class Model:
    """A unit of work that has its documents to itself."""

    def __init__(self, documents):
        self.documents = dict(documents)

    async def get(self, id):
        return self.documents.get(id)

    async def find(self, where):
        return [document for _, document in sorted(self.documents.items()) if where.items() <= document.items()]

    def create(self, document):
        if document["id"] in self.documents:
            raise FileExistsError
        self.upsert(document)

    def upsert(self, document):
        self.documents[document["id"]] = document

    replace = upsert

    def delete(self, id):
        del self.documents[id]

    async def effect(self, name, perform, *, key, request):
        return await perform("key")

    async def process(self, message, program):
        with suppress(FileExistsError):
            return await run(message, program, self, pause=self._skip_pause)
        return "AlreadyExists", None

    async def _skip_pause(self, seconds):
        pass


async def check(scenario: Scenario, history: History) -> None:
    """Raises `Violation`."""
    messages = [message for message, _ in history.commits]
    require(len(set(messages)) == len(messages), f"a message committed twice in {messages}")

    final = history.documents[len(messages)]
    commits = [(message, ("Processed", result)) for message, result in history.commits]
    outcomes = (outcome for invocation in history.invocations for outcome in invocation.outcomes.items())
    rejections = [(message, outcome) for message, outcome in outcomes if outcome[0] not in _COMMITTED + _LISTED]
    for events in (commits, commits + rejections):
        has_order = await _has_serial_order(scenario.programs, INITIAL, events, final, tried=set())
        require(has_order, f"no serial order of {events} gives those results and leaves {final}")

    for invocation in history.invocations:
        await _check_outcomes(scenario.programs, history, invocation)
    for batch in scenario.batches:
        _check_batch(list(batch.programs), history)


async def _has_serial_order(programs, state, events, final, tried):
    """Each event is a message, with its ending and the values that it has seen."""
    if not events:
        return state == final

    attempt = json.dumps([state, events], sort_keys=True)
    if attempt in tried:
        return False
    tried.add(attempt)

    for position, (message, outcome) in enumerate(events):
        model = Model(state)
        if await model.process(message, programs[message]) == outcome:
            after = model.documents if outcome[0] == "Processed" else state
            if await _has_serial_order(programs, after, events[:position] + events[position + 1 :], final, tried):
                return True
    return False


async def _replay(programs, state, commits):
    """Return the documents after these commits, or None if the model gives one of them another result."""
    model = Model(state)
    for message, result in commits:
        if await model.process(message, programs[message]) != ("Processed", result):
            return None
    return model.documents


async def _states_at(number, programs, history, invocation):
    """Return the documents on which a message can be rejected directly after this many committed messages.

    A message in a group sees the writes of the members before it, on top of the documents that the fence confirmed.
    """
    states = [history.documents[number]] if number in history.documents else []

    earlier = [stored for stored in history.documents if invocation.first_state <= stored < number]
    start = max(earlier, default=None)
    for stored in earlier:
        if stored == start or start in history.checked:
            states.append(await _replay(programs, history.documents[stored], history.commits[start:number]))
    return [state for state in states if state is not None]


async def _check_outcomes(programs, history, invocation):
    """Place each message as early as possible after the one before it, which leaves the most room for the next."""
    order = [message for message, _ in history.commits]
    earliest = invocation.first_state
    for message, outcome in invocation.outcomes.items():
        ending, seen = outcome
        if ending in _LISTED:
            require(any(verb == "call" for verb, _ in programs[message]), f"{message} ended as {ending} without a call")
            continue
        if ending in _COMMITTED:
            is_stored = (message, seen) in history.commits[: invocation.last_state]
            require(is_stored, f"{message} ended as {outcome} without such a commit")
            position = order.index(message)
            require(ending == "Duplicate" or position >= earliest, f"{message} overtook an earlier message")
            earliest = max(earliest, position + 1)
            continue
        latest = invocation.last_state
        if message in order:
            latest = min(latest, order.index(message))  # from then on, it is a duplicate
        for number in range(earliest, latest + 1):
            states = await _states_at(number, programs, history, invocation)
            if outcome in [await Model(state).process(message, programs[message]) for state in states]:
                earliest = number
                break
        else:
            raise Violation(f"{message} ended as {outcome}, which none of the states {earliest} to {latest} gives")


def _check_batch(messages, history):
    endings = [(message, ending) for each in history.invocations for message, (ending, _) in each.outcomes.items()]
    ended = {message for message, _ in endings}
    require(ended.issuperset(messages), f"not all of {messages} ended")
    # A rejection leaves no marker, so the message can still commit when its batch is delivered again.
    rejected = {message for message, ending in endings if ending not in _COMMITTED}
    expected = [message for message in messages if message not in rejected]
    committed = [message for message, _ in history.commits if message in expected]
    require(committed == expected, f"the batch {expected} was committed as {committed}")
