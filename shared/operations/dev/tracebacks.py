"""Reads the tracebacks that handlers have logged under the `dev` command. No other environment has any to show."""

import asyncio
import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from ...telemetry.bounded import bounded_id
from ...telemetry.tracebacks import EVENT
from ..environment.settings_file import read_object
from ..environment.target import Target
from ..errors import InvalidRequest
from ..failed_messages.causes import WITH_EXCEPTION
from ..failed_messages.model import FailedMessage

_MAX_BYTES = 32 * 2**20
"""How much of the end of the delivery log is searched."""


@dataclass(frozen=True, slots=True)
class Tracebacks:
    """The latest traceback of each message, by consumer and by the message's id or the digest of its key."""

    _texts: Mapping[tuple[str, str], str] = field(default_factory=dict)

    def of(self, consumer: str, id: str | None) -> str | None:
        return self._texts.get((consumer, bounded_id(id) or ""))

    def of_rejected(self, message: FailedMessage) -> str | None:
        """An earlier attempt's exception is not returned if the message was rejected for another reason."""
        if message.reason not in WITH_EXCEPTION:
            return None
        ids = (*sorted(message.keys), *sorted(message.aliases), message.message_id)
        return next(filter(None, (self.of(message.consumer, id) for id in ids)), None)


async def read_tracebacks(target: Target) -> Tracebacks:
    """The result is empty unless the target is a running `dev` command."""
    if target.is_dev and target.path:
        with suppress(InvalidRequest, OSError):  # dev has just stopped
            return await asyncio.to_thread(_read, target.path)
    return Tracebacks()


def _read(settings_file: Path) -> Tracebacks:
    texts = {}
    if name := read_object(settings_file).get("deliverylog"):
        with (path := Path(name)).open("rb") as log:
            log.seek(max(path.stat().st_size - _MAX_BYTES, 0))
            lines = [line for line in log if EVENT.encode() in line]
        for line in lines:
            with suppress(ValueError, KeyError):  # The first and the last line may be incomplete.
                record = json.loads(line)
                if (fields := record["fields"])["event"] == EVENT:
                    for id in filter(None, (fields.get("messageId"), fields.get("key"))):
                        texts[fields["consumer"], id] = record["text"].partition("\n")[2]
    return Tracebacks(texts)
