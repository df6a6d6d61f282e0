"""A versioned hash of what a message means, to tell a second delivery from a reused id.

JSON bodies are brought to one exact form first, so that key order, white space and the spelling of numbers (10, 10.0,
1e1) make no difference while the smallest difference in a value does. No float is ever involved. What has no exact
JSON form is hashed as raw bytes instead, and the form is stored with the hash. What a message says beside its body,
such as a CloudEvent's type, is hashed before it.
"""

import asyncio
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from .canonical import canonical
from .delivery import Property

OF_BODY, _OF_MEANING_AND_BODY = 1, 2
"""Versions of what is hashed."""
INLINE_BYTES = 32 * 1024
"""Bytes of a body that are read where it came in: two milliseconds at most. A thread costs a tenth of one."""


class Form(StrEnum):
    """What was hashed."""

    JSON = "json"
    RAW = "raw"


@dataclass(frozen=True, slots=True)
class Fingerprint:
    """A hash of a message's content. Equal JSON values have equal fingerprints."""

    form: Form
    """Whether the canonical JSON form or the raw bytes were hashed."""
    hash: str
    """SHA-256 in hexadecimal."""
    version: int = OF_BODY
    """The format version. Fingerprints of different versions are never equal."""

    @classmethod
    def of(cls, body: bytes, meaning: Sequence[Property] = ()) -> "Fingerprint":
        """Fingerprint any body, with optional envelope values. Never raises."""
        try:
            form, content = Form.JSON, canonical(body)
        except (ValueError, RecursionError):  # not JSON, or JSON without one exact form; both are hashed as they are
            form, content = Form.RAW, body
        if not meaning:
            return cls(form, hashlib.sha256(content).hexdigest())
        framed = b"".join(map(_framed, meaning))
        digest = hashlib.sha256(b"%d," % len(meaning) + framed + content).hexdigest()
        return cls(form, digest, _OF_MEANING_AND_BODY)

    @classmethod
    async def of_any_size(cls, body: bytes, meaning: Sequence[Property] = ()) -> "Fingerprint":
        """Like `of`, but hashes a large body in a thread."""
        if len(body) <= INLINE_BYTES:
            return cls.of(body, meaning)
        return await asyncio.to_thread(cls.of, body, meaning)

    def of_same_form(self, body: bytes) -> "Fingerprint":
        """The version 1 fingerprint of a body, to compare with this one. JSON with a byte order mark was once raw."""
        return Fingerprint(Form.RAW, hashlib.sha256(body).hexdigest()) if self.form is Form.RAW else self.of(body)

    def __str__(self) -> str:
        return f"{self.form}.v{self.version}:{self.hash}"

    @classmethod
    def from_text(cls, text: str) -> "Fingerprint":
        """Read what `str()` wrote. Raises `ValueError` for any other text."""
        kind, _, digest = text.partition(":")
        form, _, version = kind.partition(".v")
        return cls(Form(form), digest, int(version))


def _framed(part: Property) -> bytes:
    """One part of the meaning by its type and its length, so that no two lists of parts look alike."""
    data = part if isinstance(part, bytes) else str(part).encode(errors="surrogatepass")
    return f"{type(part).__name__}:{len(data)}:".encode() + data
