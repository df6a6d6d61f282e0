"""What makes two deliveries the same message.

The stored id of a marker is a digest over (version, consumer, source, identity): fixed in length, free of characters
that a store forbids, and injective, because every part is framed by its type and its length. Raw ids are kept as
fields for people and never become document ids.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from uuid import UUID

from ..errors import NoStableKey
from .placeholders import MISSING, is_placeholder

type KeyPart = str | int | bytes | UUID
"""One part of an identity. The number 7 and the string "7" are different."""

_VERSION = b"1"
_LONGEST_PRINTED_BITS = 512
"""Integers beyond are shown in hexadecimal: Python refuses to print very long ones in decimal."""
_LONGEST_TEXT = 256
"""Characters of a raw identity that people are shown; twice a Service Bus message id. The digest covers all of it."""


@dataclass(frozen=True, slots=True)
class DeduplicationKey:
    """Consumer plus message identity. Equal keys are the same message; anything else is not."""

    consumer: str
    """Name of the consumer: two consumers of one topic each process the message once."""
    source: str
    """Where the identity is unique."""
    identity: tuple[KeyPart, ...]
    """The parts that the producer promises to repeat on every copy."""

    digest: str = field(init=False, compare=False)
    """40 hexadecimal digits (160 bits of SHA-256): the marker's id in every store, and the key's name in logs."""

    def __post_init__(self) -> None:
        framed = b"".join(map(_framed, (self.consumer, self.source, *self.identity)))
        digest = hashlib.sha256(_VERSION + framed).hexdigest()[:40]
        object.__setattr__(self, "digest", digest)  # once: it is asked for at every step of a message

    @classmethod
    def of(
        cls, consumer: str, source: str, identity: object | Sequence[object], *, legacy: bool = False
    ) -> "DeduplicationKey":
        """Build a key from one or more parts.

        Raises `NoStableKey` if a part is missing or is an unusable JSON value, and `TypeError` for other types.
        `legacy` accepts the placeholders that earlier releases accepted.
        """
        parts = identity if isinstance(identity, (tuple, list)) else (identity,)
        if all(part in (None, "", b"") for part in parts):
            raise NoStableKey("The message has no id. Set one in the producer, or declare identity=.")
        try:
            return cls(consumer, source, tuple(_part(part, position, legacy) for position, part in enumerate(parts, 1)))
        except UnicodeEncodeError:
            raise NoStableKey("The message's source or id is not valid Unicode.") from None

    def __str__(self) -> str:
        return f"message {self.text} (consumer {self.consumer}, key {self.digest})"

    @property
    def text(self) -> str:
        """The readable identity for logs, markers and dead-letter descriptions, truncated if long."""
        text = " ".join(map(_shown, self.identity))
        return text if len(text) <= _LONGEST_TEXT else text[: _LONGEST_TEXT - 1] + "…"


def _part(value: object, position: int, legacy: bool) -> KeyPart:
    """One usable part of an identity, or `NoStableKey` with the reason."""
    match value:
        case str() if not (MISSING.fullmatch(value) if legacy else is_placeholder(value)):
            return value
        case None | "" | b"":
            raise NoStableKey(f"Part {position} of the message's identity is missing.")
        case bool() | float() | list() | tuple() | dict():
            raise NoStableKey(f"Part {position} of the message's identity is a {type(value).__name__}, not an id.")
        case UUID(int=0):
            raise NoStableKey(f"Part {position} of the message's identity is the all-zero GUID.")
        case str():
            raise NoStableKey(f"Part {position} of the message's identity is a placeholder, not an id.")
        case int() | bytes() | UUID():
            return value
        case _:  # nothing that a message carries: the consumer's own mistake
            raise TypeError(f"An identity must consist of str, int, bytes or UUID, not {type(value).__name__}.")


def _shown(part: KeyPart) -> str:
    match part:
        case bytes():
            return part.hex()
        case int() if part.bit_length() > _LONGEST_PRINTED_BITS:
            return hex(part)
    return str(part)


def _framed(part: KeyPart) -> bytes:
    """A part's one canonical form, by its type and its length."""
    match part:
        case str():
            tag, data = b"s", part.encode()
        case bytes():
            tag, data = b"b", part
        case UUID():
            tag, data = b"u", part.bytes
        case int():
            tag, data = b"i", b"%x" % part
    return b"%b%d:%b" % (tag, len(data), data)
