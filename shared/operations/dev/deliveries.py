"""Finds out what happened to a message sent to the local environment that `idempotent-consumers dev` runs."""

import asyncio
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

import aiohttp

from ...idempotency import Contended, Destination, DestinationKind, Reason
from ...idempotency.config.effects import HONOUR_KEYS
from ...idempotency.diagnostics.description import Code
from ...idempotency.diagnostics.stored_descriptions import from_log
from ...network.http_client import client_session
from ..environment.settings_file import read_object
from ..errors import ServiceUnavailable

_CONTROL_SECONDS = 10.0
_POLL_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class Written:
    container: str
    partition: str
    id: str
    content: Mapping[str, Any] | None
    """None if the document was deleted."""


@dataclass(frozen=True, slots=True)
class Published:
    destination: str
    subject: str | None
    message_id: str
    delay_seconds: float | None
    body: str | bytes
    """Text if it is valid UTF-8."""
    due: datetime | None = None


@dataclass(frozen=True, slots=True)
class Commit:
    """What one message's handler has committed, whatever has happened to it since."""

    documents: Sequence[Written]
    published: Sequence[Published]


@dataclass(frozen=True, slots=True)
class Result:
    """What happened to one copy of a sent message, either at the broker or at one consumer."""

    outcome: str
    consumer: str | None = None
    detail: str = ""
    message_id: str | None = None
    """The id of what the consumer received. For an event, this is the event's own id."""
    commit: Commit | None = None
    """None if this copy committed nothing, or if its commit was not recorded."""
    attempt_id: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class Record:
    """One line of the monitor's log or of a recording: a log record of the library, or a commit."""

    fields: Mapping[str, str]
    invocation_id: str | None
    commit: Mapping[str, Any] | None


class GrowingFile:
    """Reads the records that another process appends to a file from now on."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset = path.stat().st_size

    async def new_records(self) -> list[Record]:
        return await asyncio.to_thread(self._read)

    def _read(self) -> list[Record]:
        with self._path.open("rb") as file:
            file.seek(self._offset)
            *lines, _unfinished = file.read().split(b"\n")
        self._offset += sum(len(line) + 1 for line in lines)
        return [Record(each["fields"], each.get("invocationId"), each.get("commit")) for each in map(json.loads, lines)]


class Results:
    """Collects outcomes from the fields of the library's log records."""

    def __init__(self) -> None:
        self.ended: list[Result] = []
        self._errors: dict[tuple[str, str | None], str] = {}
        """By consumer and message id, because the steps of a timer's run can fail in different ways."""
        self._last_errors: dict[str | None, str] = {}

    def add(self, fields: Mapping[str, str]) -> None:
        name = fields["consumer"]
        id = fields.get("messageId")
        earlier_error = self._errors.get((name, id))

        if fields.get("event") == "DeliveryEnded" and fields["outcome"] not in ("failed", "busy"):
            description = from_log(fields.get("description", ""), fields)
            detail = ": ".join(filter(None, (fields.get("reason"), description.summary)))
            if fields.get("reason") == Reason.UNCERTAIN:
                detail += _behind_doubt(earlier_error, description.code)
            self.ended.append(Result(fields["outcome"], name, detail, id, attempt_id=fields.get("attemptId")))
        elif "error" in fields and not _hides_cause(fields["error"], earlier_error):
            self._errors[name, id] = self._last_errors[name] = fields["error"]

    def pending(self, consumer: str | None, host: str = "dev") -> Result:
        """`host` is the command that runs the app."""
        error = self._last_errors.get(consumer)
        cause = f"Retrying after {error.rstrip('.')}. " if error else ""
        return Result("pending", consumer, f"{cause}See the output of {host}.")


def _behind_doubt(error: str | None, code: Code) -> str:
    """Return the sentences that name the error which left a call in doubt, and how to have such calls retried."""
    cause = f" Last error: {error.rstrip('.')}." if error else ""
    return f"{cause} {HONOUR_KEYS}" if code is Code.NO_LOOK_UP else cause


def _hides_cause(error: str, earlier: str | None) -> bool:
    """Whether `error` only repeats the class of `earlier`, or reports a wait for the claim that the failed try left."""
    if earlier is None:
        return False
    return error == earlier.partition(":")[0] or error.partition(":")[0] == Contended.__name__


class DevDeliveries:
    """Reads the Service Bus counters and the log of message deliveries from a running `dev` command.

    `settings_file` is written by that command and says where to find both.
    """

    def __init__(self, settings_file: Path) -> None:
        content: Mapping[str, Any] = read_object(settings_file)
        self._controls = content["controls"]
        self._host = "dev" if content.get("appurl") or content.get("funcurl") else "func start"
        self._log = GrowingFile(Path(content["deliverylog"]))

    async def counters(self, destination: Destination) -> Mapping[str, Any]:
        """Fetch the local Service Bus counters of a queue or topic. Raises `ServiceUnavailable`.

        The result is empty for an event hub.
        """
        if destination.kind is DestinationKind.EVENT_HUB:
            return {}
        kind = "queues" if destination.kind is DestinationKind.QUEUE else "topics"
        try:
            url, timeout = f"{self._controls['service-bus']}/statistics", aiohttp.ClientTimeout(_CONTROL_SECONDS)
            async with client_session(timeout=timeout) as session, session.get(url, raise_for_status=True) as response:
                by_name = {name.lower(): each for name, each in (await response.json())[kind].items()}
                return dict(by_name[destination.name.lower()])
        except KeyError as error:
            raise ServiceUnavailable(f"dev has not created {destination.name} yet. Check its output.") from error
        except (aiohttp.ClientError, TimeoutError) as error:
            raise ServiceUnavailable("The local Service Bus did not respond. Check the output of dev.") from error

    async def results(self, correlation_id: str | None, consumers: Sequence[str], seconds: float) -> list[Result]:
        """Wait up to `seconds` for each consumer to finish the message with this correlation id."""
        waiting, results = list(consumers), Results()
        deadline = asyncio.get_running_loop().time() + seconds
        while waiting and asyncio.get_running_loop().time() < deadline:
            await asyncio.sleep(_POLL_SECONDS)
            for record in await self._log.new_records():
                fields = record.fields
                if fields.get("correlationId") == correlation_id and fields.get("consumer") in consumers:
                    results.add(fields)
            waiting = [name for name in waiting if all(each.consumer != name for each in results.ended)]
        return [*results.ended, *(results.pending(name, self._host) for name in waiting)]
