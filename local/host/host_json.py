"""The parts of host.json that this host honours, with production's defaults (Functions docs, "host.json reference")."""

import logging
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta
from pathlib import Path
from types import MappingProxyType
from typing import Any

from ..settings_file import SettingsFileError, read_object
from .errors import HostError
from .event_hubs_options import EventHubsOptions
from .queues_options import QueuesOptions
from .sections import Section, boolean, number, subsection
from .timespan import timespan

# .NET's LogLevel names and the Python levels they filter on; None switches everything off.
_LEVELS = {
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
_SHORTEST_TIMEOUT = timedelta(seconds=1)
# The real host compares the parsed value with minus one day, so both spellings turn the timeout off.
_UNLIMITED = ("-1", "-1.00:00:00")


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

    @staticmethod
    def read(app_dir: Path, settings: Mapping[str, str] = MappingProxyType({})) -> "HostJson":
        """Reads host.json of the app folder; app settings named `AzureFunctionsJobHost__…` win over it.

        Raises HostError when it is missing, no JSON, or not schema version 2.0.
        """
        file = app_dir / "host.json"
        if not file.exists():
            raise HostError(f"no host.json in {app_dir}: this is not a Functions app folder")
        try:
            content = Section(read_object(file))
        except SettingsFileError as error:
            raise HostError(str(error)) from error
        content.override(settings)
        if content.get("version") != "2.0":
            raise HostError('host.json must say "version": "2.0"')
        extensions = subsection(content, "extensions")
        return HostJson(
            service_bus=_service_bus(subsection(extensions, "serviceBus")),
            event_hubs=EventHubsOptions.read(subsection(extensions, "eventHubs")),
            route_prefix=str(subsection(extensions, "http").get("routePrefix", "api")).strip("/"),
            log_level=log_level(str(subsection(content, "logging", "logLevel").get("default", "Information"))),
            function_timeout=_function_timeout(content.get("functionTimeout")),
            queues=QueuesOptions.read(subsection(extensions, "queues")),
        )

    def for_debugging(self) -> "HostJson":
        """Remove the limits that a stop at a breakpoint would exceed. Nothing renews a prefetched message's lock."""
        service_bus = replace(self.service_bus, max_auto_lock_renewal=_A_CENTURY, prefetch_count=0)
        return replace(self, service_bus=service_bus, function_timeout=None)


def log_level(name: str) -> int:
    """The Python level for one of .NET's level names, in any case.

    Raises HostError for a name .NET does not know.
    """
    try:
        return _LEVELS[name.lower()]
    except KeyError as error:
        raise HostError(f"{name!r} is no log level: use one of {', '.join(_LEVELS)}") from error


def _function_timeout(value: object) -> timedelta | None:
    """Parse the value as the real host does (`ScriptJobHostOptionsSetup`), where a whole number counts days."""
    text = "" if value is None else str(value).strip()
    if not text:
        return _DEFAULT_TIMEOUT
    if text in _UNLIMITED:
        return None
    refusal = HostError(
        f"functionTimeout is {text!r} in host.json or in the app setting AzureFunctionsJobHost__functionTimeout. "
        'Use a time span of at least one second, such as "00:30:00" or "1.00:00:00", or "-1" for no limit.'
    )
    try:
        timeout = timespan(f"{text}.00:00:00" if re.fullmatch(r"\d+", text) else text)
    except HostError as error:
        raise refusal from error
    if timeout < _SHORTEST_TIMEOUT:
        raise refusal
    return timeout


def _service_bus(section: Mapping[str, Any]) -> ServiceBusOptions:
    default = ServiceBusOptions()
    renewal = section.get("maxAutoLockRenewalDuration")
    idle = section.get("sessionIdleTimeout")
    options = ServiceBusOptions(
        max_concurrent_calls=number(section, "maxConcurrentCalls", default.max_concurrent_calls),
        max_concurrent_sessions=number(section, "maxConcurrentSessions", default.max_concurrent_sessions),
        max_concurrent_calls_per_session=number(
            section, "maxConcurrentCallsPerSession", default.max_concurrent_calls_per_session
        ),
        session_idle_timeout=default.session_idle_timeout if idle is None else timespan(str(idle)),
        prefetch_count=number(section, "prefetchCount", default.prefetch_count),
        auto_complete_messages=boolean(section, "autoCompleteMessages", default.auto_complete_messages),
        max_auto_lock_renewal=default.max_auto_lock_renewal if renewal is None else timespan(str(renewal)),
    )
    sessions, calls_per_session = options.max_concurrent_sessions, options.max_concurrent_calls_per_session
    if min(options.max_concurrent_calls, sessions, calls_per_session) < 1:
        raise HostError("extensions.serviceBus: maxConcurrentCalls, …Sessions and …CallsPerSession must be at least 1")
    if options.session_idle_timeout <= timedelta():
        raise HostError("extensions.serviceBus: sessionIdleTimeout must be longer than nothing")
    return options
