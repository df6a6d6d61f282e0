"""The parts of host.json that this host honours, with production's defaults (Functions docs, "host.json reference")."""

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta
from pathlib import Path
from types import MappingProxyType

from ..host_rules import host_json, schedules
from ..settings_file import SettingsFileError, read_object
from .errors import HostError
from .event_hubs_options import EventHubsOptions
from .queues_options import QueuesOptions
from .sections import Section

# .NET's LogLevel names and the Python levels they filter on; None switches everything off.
LOG_LEVELS = {
    "trace": logging.DEBUG,
    "debug": logging.DEBUG,
    "information": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
    "critical": logging.CRITICAL,
    "none": logging.CRITICAL + 1,
}
_DEFAULT_TIMEOUT = timedelta(minutes=30)
_A_CENTURY = timedelta(days=36_500)


@dataclass(frozen=True, slots=True)
class ServiceBusOptions:
    """`extensions.serviceBus`, as the Service Bus extension 5.x reads it."""

    # Messages one function works on at a time, per host instance.
    max_concurrent_calls: int = 16
    # Sessions one function works on at a time, per host instance.
    max_concurrent_sessions: int = 8
    # Messages of one session that a function works on at a time.
    max_concurrent_calls_per_session: int = 1
    # How long a session without messages is held; .NET's SDK takes its try timeout, which nothing changes here.
    session_idle_timeout: timedelta = timedelta(minutes=1)
    # Messages fetched ahead; 0 means each receive asks for what it needs.
    prefetch_count: int = 0
    # Complete a message after a normal return; a binding's own value wins.
    auto_complete_messages: bool = True
    # How long the host keeps renewing the lock of one message.
    max_auto_lock_renewal: timedelta = timedelta(minutes=5)


@dataclass(frozen=True, slots=True)
class HostJson:
    """host.json of one app."""

    service_bus: ServiceBusOptions = ServiceBusOptions()
    event_hubs: EventHubsOptions = field(default_factory=EventHubsOptions)
    # `extensions.http.routePrefix`; the empty text means none.
    route_prefix: str = "api"
    # `logging.logLevel.default` as a Python level.
    log_level: int = logging.INFO
    # None means that an invocation may run for any length of time.
    function_timeout: timedelta | None = _DEFAULT_TIMEOUT
    queues: QueuesOptions = field(default_factory=QueuesOptions)
    # Whether the Cosmos DB trigger parses the strings that look like dates.
    feed_parses_dates: bool = True

    @staticmethod
    def read(app_dir: Path, settings: Mapping[str, str] = MappingProxyType({})) -> "HostJson":
        """Reads host.json of the app folder; app settings named `AzureFunctionsJobHost__…` win over it.

        Raises HostError when it is missing, no JSON, or not schema version 2.0.
        """
        file = app_dir / "host.json"
        if not file.exists():
            raise HostError(f"no host.json in {app_dir}: this is not a Functions app folder")
        try:
            content = read_object(file)
        except SettingsFileError as error:
            raise HostError(str(error)) from error
        # Of two spellings of a name, the later one wins, as the environment does over local.settings.json.
        environment = {name.lower(): value for name, value in settings.items()}
        root = Section(host_json.effective_settings(content, environment))
        if root.text("version") != "2.0":
            raise HostError('host.json must say "version": "2.0"')
        extensions = root.section("extensions")
        return HostJson(
            service_bus=_service_bus(extensions.section("serviceBus")),
            event_hubs=EventHubsOptions.read(extensions.section("eventHubs")),
            route_prefix=extensions.section("http").text("routePrefix", "api").strip("/"),
            log_level=_log_level(root.section("logging").section("logLevel")),
            function_timeout=_function_timeout(root),
            queues=QueuesOptions.read(extensions.section("queues")),
            feed_parses_dates=host_json.feed_parses_dates(root.settings),
        )

    def for_debugging(self) -> "HostJson":
        """Remove the limits that a stop at a breakpoint would exceed. Nothing renews a prefetched message's lock."""
        service_bus = replace(self.service_bus, max_auto_lock_renewal=_A_CENTURY, prefetch_count=0)
        return replace(self, service_bus=service_bus, function_timeout=None)


def _log_level(section: Section) -> int:
    name = section.text("default", "Information").lower()
    if name not in LOG_LEVELS:
        raise section.invalid("default", f"one of {', '.join(LOG_LEVELS)}")
    return LOG_LEVELS[name]


def _function_timeout(root: Section) -> timedelta | None:
    """Parse the value as the real host does (`ScriptJobHostOptionsSetup`), where a whole number counts days."""
    text = root.text("functionTimeout").strip()
    if not text:
        return _DEFAULT_TIMEOUT
    if text in host_json.NO_TIMEOUT:
        return None
    timeout = schedules.parse_time_span(text)
    if timeout is None or timeout.seconds < 1 or (timeout.misreadings and not text.isdecimal()):
        expected = 'a time span of at least one second, such as "00:30:00" or "1.00:00:00", or "-1" for no limit'
        raise root.invalid("functionTimeout", expected)
    return timedelta(seconds=timeout.seconds)


def _service_bus(section: Section) -> ServiceBusOptions:
    default = ServiceBusOptions()
    options = ServiceBusOptions(
        max_concurrent_calls=section.number("maxConcurrentCalls", default.max_concurrent_calls),
        max_concurrent_sessions=section.number("maxConcurrentSessions", default.max_concurrent_sessions),
        max_concurrent_calls_per_session=section.number(
            "maxConcurrentCallsPerSession", default.max_concurrent_calls_per_session
        ),
        session_idle_timeout=section.duration("sessionIdleTimeout", default.session_idle_timeout),
        prefetch_count=section.number("prefetchCount", default.prefetch_count),
        auto_complete_messages=section.boolean("autoCompleteMessages", default.auto_complete_messages),
        max_auto_lock_renewal=section.duration("maxAutoLockRenewalDuration", default.max_auto_lock_renewal),
    )
    sessions, calls_per_session = options.max_concurrent_sessions, options.max_concurrent_calls_per_session
    if min(options.max_concurrent_calls, sessions, calls_per_session) < 1:
        raise HostError("extensions.serviceBus: maxConcurrentCalls, …Sessions and …CallsPerSession must be at least 1")
    if options.session_idle_timeout <= timedelta():
        raise HostError("extensions.serviceBus: sessionIdleTimeout must be longer than nothing")
    return options
