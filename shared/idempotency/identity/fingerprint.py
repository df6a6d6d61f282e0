"""A fingerprint is a versioned hash of a message's content. It distinguishes a duplicate from a reused id.

A JSON body is first converted to its canonical form, without using floats. Key order, white space and the notation of
numbers (10, 10.0, 1e1) therefore do not affect the hash, but the smallest difference in a value does. A body without a
canonical form is hashed as raw bytes, and the form is stored with the hash. Envelope values, such as a CloudEvent's
type, are hashed before the body.
"""

import asyncio
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from .canonical import canonical
from .delivery import Property

OF_BODY, _OF_MEANING_AND_BODY = 1, 2
"""The format versions. Version 1 hashes only the body, and version 2 also hashes envelope values."""
INLINE_BYTES = 32 * 1024
"""A body of up to this many bytes is hashed on the event loop, which takes at most 2 ms. A thread costs 0.1 ms."""


class Form(StrEnum):
    """The form in which a body was hashed."""

    JSON = "json"
    RAW = "raw"


@dataclass(frozen=True, slots=True)
class Fingerprint:
    """A hash of a message's content. Equal JSON values have equal fingerprints."""

    form: Form
    """Whether the canonical JSON form or the raw bytes were hashed."""
    hash: str
    """The SHA-256 digest in hexadecimal."""
    version: int = OF_BODY
    """The format version. Fingerprints of different versions are never equal."""

    @classmethod
    def of(cls, body: bytes, meaning: Sequence[Property] = ()) -> "Fingerprint":
        """Fingerprint any body, with optional envelope values. Never raises."""
        try:
            form, content = Form.JSON, canonical(body)
        except (ValueError, RecursionError):  # The body is not JSON or has no canonical form.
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
        """Return the version 1 fingerprint of a body, in a form that can be compared with this fingerprint.

        The form matters because earlier releases hashed JSON with a byte order mark as raw bytes.
        """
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
    """Prefix an envelope value with its type and length, so that different lists never give the same bytes."""
    data = part if isinstance(part, bytes) else str(part).encode(errors="surrogatepass")
    return f"{type(part).__name__}:{len(data)}:".encode() + data
