"""Judges a history against a sequential model of the programs. Uses no code of the library."""

from collections import Counter
from dataclasses import dataclass, field
from itertools import combinations

from .programs import ITEMS, Scenario


class Violation(AssertionError):
    """A guarantee does not hold."""


@dataclass(frozen=True)
class Commit:
    """The commit of one message, with the times at which it was sent and applied."""

    message: str
    result: dict
    sent: float
    applied: float


@dataclass
class History:
    """What the database, the provider and the broker observed. A call or published message is named by its place."""

    commits: list[Commit] = field(default_factory=list)
    calls: list[tuple[str, str, float]] = field(default_factory=list)
    """Place, idempotency key and time of each call that took effect."""
    orphans: list[str] = field(default_factory=list)
    """Calls that were still running when their invocation had ended."""
    sent: list[str] = field(default_factory=list)
    outcomes: list[tuple[str, str, object, float]] = field(default_factory=list)
    """Message, outcome or reason, result, and the time at which the delivery started."""
    documents: dict[str, list[str]] = field(default_factory=dict)
    listed: dict[str, tuple[str, object]] = field(default_factory=dict)
    """State and result of each step that operators see, by idempotency key."""
    alerted: set[str] = field(default_factory=set)


def require(condition, problem):
    if not condition:
        raise Violation(problem)


def check(scenario: Scenario, history: History) -> None:
    """Raises `Violation`."""
    for what, names in (
        ("called", [place for place, _, _ in history.calls]),
        ("committed", [commit.message for commit in history.commits]),
    ):
        repeated = [name for name, times in Counter(names).items() if times > 1]
        require(not repeated, f"{what} twice: {repeated}")
    model = _Model(scenario, {place for place, _, _ in history.calls})
    for commit in history.commits:
        model.apply(commit)
    require(model.documents == history.documents, f"lost update: {history.documents}, expected {model.documents}")
    _check_calls(history, model.requested)
    _check_outcomes(scenario, history)
    _check_order(scenario, history, model.published)


def _message_of(place):
    return place.removeprefix("undo ")[:2]


def _check_calls(history, requested):
    require(not history.orphans, f"outlived its handler: {history.orphans}")
    for place, key, _ in history.calls:
        if place not in requested:
            step = history.listed.get(key)
            require(step in (("done", f"receipt {place}"), ("in-doubt", None)), f"forgotten call: {place} is {step}")
            require(_message_of(place) in history.alerted, f"no alert for {place}")


def _check_outcomes(scenario, history):
    results = {commit.message: commit.result for commit in history.commits}
    for message, end, result, started in history.outcomes:
        if end in ("Processed", "Duplicate"):
            require(result == results.get(message), f"{message} is {end} with a result that was not committed")
        elif end in ("Refused", "Stale"):
            earlier = [place for place, _, at in history.calls if _message_of(place) == message and at < started]
            require(not earlier, f"harmless rejection: {message} is {end} after {earlier}")
        elif end == "Unaccounted":
            require(any(_message_of(place) == message for place, _, _ in history.calls), f"{message} made no call")
        elif end == "Uncertain":
            require(not scenario.can_look_up, f"{message} is Uncertain although the provider can be asked")
        else:
            require(end == "Busy", f"{message} ended as {end}")


def _check_order(scenario, history, published):
    arrived = list(dict.fromkeys(history.sent))  # the broker drops copies by message id
    require(set(arrived) == set(published), f"sent {arrived}, committed {list(published)}")
    for (first, one), (second, other) in combinations(published.items(), 2):
        # The sweep orders by the time at which a commit was sent, which cannot order two that were in flight together.
        overlapped = one.message != other.message and other.sent <= one.applied
        if not (scenario.feed_is_lost and overlapped):
            require(arrived.index(first) < arrived.index(second), f"sent out of order: {second} before {first}")
    if scenario.stream:
        rejected = {message for message, end, _, _ in history.outcomes if end not in ("Processed", "Duplicate", "Busy")}
        order = [commit.message for commit in history.commits if commit.message not in rejected]
        require(order == sorted(order), f"batch out of order: {order}")


class _Refusal(Exception):
    """The program raises `Refused` here."""


class _Model:
    """Runs the committed programs one at a time, in commit order.

    With guarded reads, every read must match that serial order. Otherwise a read may be outdated, but no write may be.
    """

    def __init__(self, scenario, called):
        self.documents, self.requested, self.published = {}, set(), {}
        self._scenario, self._called = scenario, called

    def apply(self, commit):
        self._commit = commit
        try:
            values = self._block(self._scenario.programs[commit.message], commit.message)
        except _Refusal:
            values = "refused"
        require(values == commit.result["values"], f"not serial: {commit.message} gave {commit.result}, not {values}")

    def _block(self, statements, path):
        return [self._statement(each, path) for each in statements]

    def _statement(self, statement, path):
        place = f"{path}.{statement.site}"
        match statement.verb:
            case "if":
                return self._block(statement.body if self._read(statement.target, place) else statement.otherwise, path)
            case "for":
                return [self._block(statement.body, path + item) for item in ITEMS]
            case "try":
                try:
                    return self._block(statement.body, path)
                except _Refusal:
                    return ["caught", self._block(statement.otherwise, path)]
            case "gather" | "task group":  # all members are started, even if the first one fails
                self.requested.update(f"{path}.{each.site}" for each in statement.body)
                return self._block(statement.body, path)
        simple = self._call if statement.verb.endswith(("call", "undo")) else self._local
        return simple(statement.verb, statement.target, place)

    def _local(self, verb, id, place):
        match verb:
            case "read":
                return self._read(id, place)
            case "check" if self._read(id, place):
                raise _Refusal
            case "supersede":
                require(not self._read(id, place), f"not serial: {place} was superseded")
            case "append" | "upsert":
                self.documents[id] = [*self.documents.get(id, ()), place]
            case "delete" if log := self._read(id, place):
                require(self.documents.pop(id, None) == log, f"lost update: {place} deleted what it had not read")
            case "publish":
                self.published[place] = self._commit
        return None

    def _call(self, verb, _, place):
        self.requested.add(place)
        if verb == "declined call":
            raise _Refusal
        if place not in self._called:
            return "skipped call" if verb == "call" else None
        return self._call("call", "refund", f"undo {place}") if verb == "undo" else f"receipt {place}"

    def _read(self, id, place):
        return self.documents.get(id) if self._scenario.guarded else self._commit.result["reads"].get(place)
