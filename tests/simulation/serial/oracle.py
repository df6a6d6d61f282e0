"""Judges a history by running its programs one at a time, in the order of their markers. Uses no code of the library.

State number n is the model's documents after the first n committed messages.
"""

from contextlib import suppress
from dataclasses import dataclass, field

from ..generated.oracle import Violation, require
from .programs import INITIAL, Scenario, run

_COMMITTED = ("Processed", "Duplicate")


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
    invocations: list[Invocation] = field(default_factory=list)


class Model:
    """A unit of work that has its documents to itself."""

    def __init__(self, documents):
        self.documents = dict(documents)

    async def get(self, id, for_update=False):
        return self.documents.get(id)

    async def find(self, where, for_update=False):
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

    async def process(self, message, program):
        with suppress(FileExistsError):
            return await run(message, program, self, pause=self._skip_pause)
        return "AlreadyExists", None

    async def _skip_pause(self, seconds):
        pass


async def check(scenario: Scenario, history: History) -> None:
    """Raises `Violation`."""
    states = await _replay(scenario.programs, history)
    for invocation in history.invocations:
        await _check_outcomes(scenario.programs, history, states, invocation)
    for batch in scenario.batches:
        _check_batch(list(batch.programs), history)


async def _replay(programs, history):
    states = [INITIAL]
    for message, result in history.commits:
        model = Model(states[-1])
        expected = await model.process(message, programs[message])
        require(expected == ("Processed", result), f"{message} committed {result}, but the model gives {expected}")
        stored = history.documents.get(len(states), model.documents)
        require(stored == model.documents, f"{message} left {stored}, but the model has {model.documents}")
        states.append(model.documents)
    return states


async def _check_outcomes(programs, history, states, invocation):
    """Place each message as early as possible after the one before it, which leaves the most room for the next."""
    order = [message for message, _ in history.commits]
    earliest = invocation.first_state
    for message, outcome in invocation.outcomes.items():
        ending, seen = outcome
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
        possible = [await Model(state).process(message, programs[message]) for state in states[earliest : latest + 1]]
        if outcome not in possible:
            raise Violation(f"{message} ended as {outcome}, but states {earliest} to {latest} give {possible}")
        earliest += possible.index(outcome)


def _check_batch(messages, history):
    endings = [(message, ending) for each in history.invocations for message, (ending, _) in each.outcomes.items()]
    ended = {message for message, _ in endings}
    require(ended.issuperset(messages), f"not all of {messages} ended")
    # A rejection leaves no marker, so the message can still commit when its batch is delivered again.
    rejected = {message for message, ending in endings if ending not in _COMMITTED}
    expected = [message for message in messages if message not in rejected]
    committed = [message for message, _ in history.commits if message in expected]
    require(committed == expected, f"the batch {expected} was committed as {committed}")
