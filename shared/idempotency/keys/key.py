"""The deduplication key decides whether two deliveries are the same message.

A marker's id contains a digest of the version, consumer, source and identity. The digest has a fixed length and no
characters that a store forbids. Each part is prefixed with its type and length, so different keys never hash the same
bytes. Raw ids are stored in fields for operators to read, and are never used as document ids.
"""

import hashlib
import re
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass, field
from uuid import UUID

from ..diagnostics.description import Code, Description
from ..errors import NoStableKey

type KeyPart = str | int | bytes | UUID
"""One part of an identity. The number 7 and the string "7" are different."""

NO_ID = Description(
    "The message has no id. Set one in the producer, or declare identity=.",
    Code.NO_ID,
    for_client="Send one Idempotency-Key of 1 to 255 visible characters. "
    "Use a new key for each new request, and the same key for its retries.",
)
NO_ID_RETURNED = Description(
    "The identity= function returned no id. Check the spelling and case of the names that it reads.",
    for_client="The request lacks the value that identifies it.",
)
_VERSION = b"1"
_ABSENT = (None, "", b"")
_MAX_DECIMAL_BITS = 512
"""Larger integers are shown in hexadecimal, because Python refuses to print very long integers in decimal."""
_MAX_TEXT_LENGTH = 256
"""The readable identity is truncated to this many characters, which is twice the limit of a Service Bus message id.

The digest always covers the whole identity.
"""


@dataclass(frozen=True, slots=True)
class DeduplicationKey:
    """Identifies a message for one consumer. Two deliveries are the same message exactly if their keys are equal."""

    consumer: str
    """The consumer's name. It is part of the key so that two consumers of one topic each process the message once."""
    source: str
    """The scope in which the identity is unique, such as a queue."""
    identity: tuple[KeyPart, ...]
    """The values that the producer repeats on every copy of the message."""

    digest: str = field(init=False, compare=False)
    """The first 160 bits of the key's SHA-256, as 40 hexadecimal digits. It names the key in marker ids and in logs."""

    def __post_init__(self) -> None:
        framed = b"".join(map(_framed, (self.consumer, self.source, *self.identity)))
        digest = hashlib.sha256(_VERSION + framed).hexdigest()[:40]
        # The digest is computed once, because every stage of processing uses it.
        object.__setattr__(self, "digest", digest)

    @classmethod
    def of(
        cls, consumer: str, source: str, identity: object | Sequence[object], *, legacy: bool = False
    ) -> "DeduplicationKey":
        """Build a key from one or more parts.

        Raises `NoStableKey` if a part is missing or is an unusable JSON value, and `TypeError` for other types.
        `legacy` accepts the placeholders that earlier releases accepted.
        """
        if is_absent(identity):
            raise NoStableKey(NO_ID)

        parts = _parts_of(identity)
        try:
            return cls(consumer, source, tuple([_part(part, n, parts, legacy) for n, part in enumerate(parts, 1)]))
        except UnicodeEncodeError:
            raise NoStableKey("The message's source or id is not valid Unicode.") from None

    def __str__(self) -> str:
        return f"message {self.text} (consumer {self.consumer}, key {self.digest})"

    @property
    def described(self) -> Description:
        """The key as a part of a description, whose summary has only the message's id."""
        return Description(str(self), summary=f"message {self.text}")

    @property
    def text(self) -> str:
        """The readable identity for logs, markers and dead-letter descriptions, truncated if long."""
        text = " ".join(map(_readable, self.identity))
        return text if len(text) <= _MAX_TEXT_LENGTH else text[: _MAX_TEXT_LENGTH - 1] + "…"


def is_absent(identity: object) -> bool:
    """Return whether no part of an identity has a value."""
    return all(map(_ABSENT.__contains__, _parts_of(identity)))


def _parts_of(identity: object) -> Sequence[object]:
    return identity if isinstance(identity, (tuple, list)) else (identity,)


def _part(value: object, position: int, parts: Sequence[object], legacy: bool) -> KeyPart:
    """Validate one part of an identity. Raises `NoStableKey` with the reason if the part is unusable."""
    match value:
        case str() if not (MISSING.fullmatch(value) if legacy else is_placeholder(value)) or is_word_in(parts, value):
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
        case _:  # No message can contain this type, so the mistake is in the consumer's code.
            raise TypeError(f"An identity must consist of str, int, bytes or UUID, not {type(value).__name__}.")


def _readable(part: KeyPart) -> str:
    match part:
        case bytes():
            return part.hex()
        case int() if part.bit_length() > _MAX_DECIMAL_BITS:
            return hex(part)
    return str(part)


def _framed(part: KeyPart) -> bytes:
    """Encode a part unambiguously, by prefixing its bytes with its type and length."""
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


# Detects strings that look like an id but come from a producer's bug. Unrelated messages would share such an id.

MISSING = re.compile(r"\s*(none|null|nil|undefined|[{}()]*-*(0-*){32}[{}()]*)?\s*", re.IGNORECASE)
"""Matches a missing value or the all-zero GUID. No release has accepted these as ids."""
_PRINTED = re.compile(
    r"""
      (?i: [<(\[] (nil|null|none|undefined) [>)\]] | nullptr ) | NaN | nan | NaT | <NA> | \{\} | \[\]
    | <no\ value> | %!\w\( (<nil>|MISSING) \)                                         # Go
    | \[object\ \w+\]                                                                 # JavaScript
    | System\. (Object|String|Guid|Byte|Char|DBNull) (\[\])? | System\.[\w.]+`\d\[.*\]    # .NET
    | Optional\.empty | (java\.[\w.$]+ | \[+[BCIJ] | \[+L[\w.$]+;) @[0-9a-f]{1,8}       # Java
    | [a-z]+ (\.[a-z]\w*)+ \.[A-Z][\w$]* @[0-9a-f]{6,8}
    | <.+\ at\ 0x[0-9a-fA-F]+> | <class\ '[\w.]+'> | <built-in\ function\ \w+>        # Python
    | \#<[\w:]+:0x[0-9a-f]+> | (HASH|ARRAY)\(0x[0-9a-f]+\)                            # Ruby, Perl
    """,
    re.VERBOSE,
)
_ALSO_A_WORD = "nan"
"""How Python prints a missing number. It is also a name, a place and a language code."""
_INVISIBLE_CATEGORIES = frozenset({"Cc", "Cf", "Mn", "Zs", "Zl", "Zp"})
_BLANK_GLYPHS = "\u115f\u1160\u2800\u3164\uffa0"
"""The Hangul fillers and the empty Braille cell are invisible, although Unicode classes them as letters or symbols."""


def is_placeholder(text: str) -> bool:
    """Return whether the string has no visible character, or is how a language prints a missing value or an object."""
    return bool(MISSING.fullmatch(text) or _PRINTED.fullmatch(text.strip())) or all(map(_is_invisible, text))


def is_word_in(parts: Sequence[object], text: str) -> bool:
    """Return whether a part that looks like a placeholder is probably a real value, because it is not the only part."""
    return text == _ALSO_A_WORD and any(part != text for part in parts)


def _is_invisible(character: str) -> bool:
    return unicodedata.category(character) in _INVISIBLE_CATEGORIES or character in _BLANK_GLYPHS
