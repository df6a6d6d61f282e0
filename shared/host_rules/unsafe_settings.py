"""The settings of the host's Service Bus and Event Hubs extensions under which a guarantee does not hold.

The Cosmos DB extension has none. The relay reads each message from one base64 string, which no serializer setting
changes. If the trigger parses dates, one stored string can stop the relay, but the sweep then sends its messages.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from .app_settings import configuration_path
from .schedules import parse_time_span

LOCK_SECONDS = 300.0
"""For how long a message must stay locked to outlast the retries of one invocation."""
_NO_VALUE = ("", "none")
"""An empty value, and JSON's null as `read_host_settings` returns it."""


class Need(Enum):
    """What a function relies on the host for."""

    CHECKPOINTS = auto()
    SESSION_ORDER = auto()
    LOCK_RENEWAL = auto()
    COMPLETION = auto()


class Rule(NamedTuple):
    names: Sequence[str]
    """The setting's path under `extensions`, and then its legacy names. The host uses the first that has a value."""
    breaks: Need
    is_unsafe: Callable[[str], bool]
    """Receives the value in lower case. A value that the host refuses is not unsafe, because the host reports it."""
    harm: str
    safe_value: str
    ignored_if: tuple[str, str] | None = None
    """The path and value of another setting under which the host ignores this one."""


class UnsafeSetting(NamedTuple):
    rule: Rule
    name: str
    value: str

    def __str__(self) -> str:
        return f"{self.name} is {self.value}"

    def warning(self, environment: Mapping[str, str]) -> str:
        """Say what is lost and what to set. `environment` shows whether an app setting overrides the file."""
        override = f"azurefunctionsjobhost:{_path(self.name)}"
        places = (f"the app setting {name}" for name in environment if configuration_path(name) == override)
        return f"{self}. {self.rule.harm} Set it to {self.rule.safe_value} in {next(places, 'host.json')}."


def _is_false(text: str) -> bool:
    return text == "false"


def _is_above(limit: int) -> Callable[[str], bool]:
    def is_above(text: str) -> bool:
        try:
            return float(text) > limit  # The host also reads the JSON number 5.0 as 5.
        except ValueError:
            return False

    return is_above


def _is_short_renewal(text: str) -> bool:
    span = parse_time_span(text)
    return span is not None and 0 <= span.seconds < LOCK_SECONDS  # Minus one millisecond means no limit.


POSTPONED_CHECKPOINTS = Rule(
    names=["eventHubs.batchCheckpointFrequency"],
    breaks=Need.CHECKPOINTS,
    is_unsafe=_is_above(1),
    harm=(
        "When the host stops, for a deployment or a scale-in, it saves a checkpoint past the batch that is being "
        "retried, and those events are lost. Changing this setting stops the host too, so wait until no event fails."
    ),
    safe_value="1",
    ignored_if=("extensions:eventhubs:enablecheckpointing", "false"),
)
NO_CHECKPOINTS = Rule(
    names=["eventHubs.enableCheckpointing"],
    breaks=Need.CHECKPOINTS,
    is_unsafe=_is_false,
    harm=(
        "The host loses its position at every restart and reads the hub again, so events that were parked or "
        "discarded run again, out of order."
    ),
    safe_value="true",
)
START_AT_END = Rule(
    names=["eventHubs.initialOffsetOptions.type"],
    breaks=Need.CHECKPOINTS,
    is_unsafe=lambda text: text in ("fromend", "1"),  # .NET also accepts the number of an enum's member.
    harm=(
        "Until a hub partition has a checkpoint, every restart skips to its end, so the events that are waiting or "
        "being retried are lost."
    ),
    safe_value="fromStart, or to fromEnqueuedTime with a fixed enqueuedTimeUtc,",
)
SHORT_LOCK_RENEWAL = Rule(
    names=[
        "serviceBus.maxAutoLockRenewalDuration",
        "serviceBus.messageHandlerOptions.maxAutoRenewDuration",
        "serviceBus.sessionHandlerOptions.maxAutoRenewDuration",
    ],
    breaks=Need.LOCK_RENEWAL,
    is_unsafe=_is_short_renewal,
    harm=(
        "A message loses its lock while it is being retried, so it uses up its deliveries early and is dead-lettered "
        "without its real reason."
    ),
    safe_value="00:05:00 or more",
)
RULES = (
    POSTPONED_CHECKPOINTS,
    NO_CHECKPOINTS,
    START_AT_END,
    SHORT_LOCK_RENEWAL,
    Rule(
        names=["serviceBus.maxConcurrentCallsPerSession"],
        breaks=Need.SESSION_ORDER,
        is_unsafe=_is_above(1),
        harm="The messages of a session run at the same time, so their order is lost.",
        safe_value="1",
        ignored_if=("concurrency:dynamicconcurrencyenabled", "true"),
    ),
    Rule(
        names=["serviceBus.prefetchCount"],
        breaks=Need.SESSION_ORDER,
        is_unsafe=_is_above(0),
        harm="Prefetched messages overtake one that is delivered again, so the order of its session is lost.",
        safe_value="0",
    ),
    Rule(
        names=[
            "serviceBus.autoCompleteMessages",
            "serviceBus.messageHandlerOptions.autoComplete",
            "serviceBus.sessionHandlerOptions.autoComplete",
            "serviceBus.batchOptions.autoComplete",
        ],
        breaks=Need.COMPLETION,
        is_unsafe=_is_false,
        harm=(
            "Nothing completes a message that @app.once skips or parks, so it is delivered until it is dead-lettered, "
            "and a message that the function abandons counts as done."
        ),
        safe_value="true",
    ),
)


def unsafe_settings(host: Mapping[str, str], rules: Sequence[Rule] = RULES) -> Iterator[UnsafeSetting]:
    """`host` holds the result of `read_host_settings`."""
    for rule in rules:
        if rule.ignored_if:
            other, value = rule.ignored_if
            if _value(host, other) == value:
                continue
        given = [name for name in rule.names if _value(host, _path(name)) not in _NO_VALUE]
        if not given:
            continue
        path = _path(given[0])
        if rule.is_unsafe(_value(host, path)) and not (rule is SHORT_LOCK_RENEWAL and _outlasts_timeout(host, path)):
            shown = host[path].strip().replace("False", "false")
            yield UnsafeSetting(rule, given[0], shown)


def _outlasts_timeout(host: Mapping[str, str], path: str) -> bool:
    """Whether the duration at `path` is at least `functionTimeout`, which ends every invocation."""
    duration = parse_time_span(_value(host, path))
    timeout = parse_time_span(_value(host, "functiontimeout"))
    return duration is not None and timeout is not None and 0 < timeout.seconds <= duration.seconds


def _path(name: str) -> str:
    return f"extensions:{name.lower().replace('.', ':')}"


def _value(host: Mapping[str, str], path: str) -> str:
    return host.get(path, "").strip().lower()
