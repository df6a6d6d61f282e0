"""Chooses one of a consumer's handlers by the message's type, before the message is parsed or given a key."""

import copy
import weakref
from base64 import b64encode
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase

from ..delivery import Delivery
from ..errors import Malformed, NoStableKey, Unwanted

EVERY_OTHER = "*"
NUMBERED_TYPE = (
    "Add a handler with the same versions=, even one that does nothing, because later strict versions wait for this "
    "one. Only a type without versions belongs in ignore=."
)
"""The advice for a type that no handler takes, if the consumer has strict versions."""
_LONGEST_NAME = 100
"""A description quotes at most this many characters of a type, because the sender chooses it."""


def is_ignored(kind: str, patterns: Collection[str]) -> bool:
    """Whether a type matches one of the patterns. Only `*` is a wildcard."""
    return any(fnmatchcase(kind, pattern.replace("[", "[[]").replace("?", "[?]")) for pattern in patterns)


class Routing:
    def __init__(
        self,
        subjects: Sequence[Collection[str]],
        *,
        subject_from: Callable[[Delivery], object] | None = None,
        ignore: Collection[str] = (),
        labels: Collection[str | None] | None = None,
        has_strict_versions: bool = False,
        skips_unlabelled: bool = False,
    ) -> None:
        """`subjects` holds the types of each handler. A handler without any takes every message that is not ignored.

        `labels` are the subjects that a subscription's rules select, if any. It is None for other sources.
        With `skips_unlabelled`, a message without such a subject is ignored unless a handler takes its type.
        """
        self.subjects = subjects
        self.subject_from = subject_from
        self._by_type = {kind: position for position, kinds in enumerate(subjects) for kind in kinds}
        self._default = next((position for position, kinds in enumerate(subjects) if not kinds), None)
        self._ignore = ignore
        self._patterns = [pattern for pattern in ignore if pattern != EVERY_OTHER]
        self._labels = labels
        self._has_strict_versions = has_strict_versions
        self._skips_unlabelled = skips_unlabelled
        self._takes_unlabelled = False
        self._last: tuple[weakref.ref[Delivery], str | None] | None = None

        # A pattern cannot be encoded. Decoding the type instead could lose a message whose text only looks like base64.
        ignored_types = [kind for kind in ignore if "*" not in kind]
        known_types = ignored_types if self._default is not None else [*self._by_type, *ignored_types]
        self._decoded = _by_base64(known_types, named={*self._by_type, *ignore})

    def for_files(self) -> "Routing":
        """Return the routing for replayed files. They may omit the subject if the rules allow no other."""
        routing = copy.copy(self)
        if self._labels and len(self._labels) == len(self._by_type) == 1 and not self.subject_from:
            routing._takes_unlabelled = True
        return routing

    def route(self, delivery: Delivery) -> int:
        """Return the position of the handler for a delivery's type.

        Raises `Unwanted` for a message to ignore, and `Malformed` if nothing matches its type.
        """
        label = _label(delivery) if self._labels is not None else None
        kind = self.type_of(delivery)

        if kind in self._by_type:
            return self._by_type[kind]
        if kind and is_ignored(kind, self._patterns):
            raise Unwanted(f"The type {_quoted(kind)} is ignored.")

        if self._default is not None:
            return self._default

        # A rule selects an event by the subject of the message that carries it, so `subject=` does too.
        if label and not self.subject_from and label in self._by_type:
            return self._by_type[label]
        if self._takes_unlabelled and not label:
            return 0
        if self._skips_unlabelled and not label:
            raise Unwanted("The message has no subject, and no type that a handler takes.")

        if not kind and self.subject_from:
            raise Malformed(
                "The message has no type, because subject_from= found no text or integer. If the type is in an array, "
                'select one item, as in BodyField("types.0").'
            )
        if not kind:
            raise Malformed("The message has no type. Make the sender set a subject, or pass subject_from= to read it.")
        if EVERY_OTHER in self._ignore:
            raise Unwanted(f"The type {_quoted(kind)} is ignored.")
        advice = NUMBERED_TYPE if self._has_strict_versions else "Add a handler for it, or add it to ignore=."
        raise Malformed(f"No handler takes the type {_quoted(kind)}. {advice}")

    def type_of(self, delivery: Delivery) -> str | None:
        if self.subject_from is None:
            return delivery.subject or None

        # The last result is kept, because the selector may parse the whole body.
        last = self._last
        if last and last[0]() is delivery:
            return last[1]

        kind = None
        with suppress(NoStableKey):
            kind = _text(self.subject_from(delivery))
        if kind in self._decoded:
            kind = self._decoded[kind]
        self._last = weakref.ref(delivery), kind
        return kind


def _by_base64(types: Collection[str], named: Collection[str]) -> dict[str, str]:
    """Index the types by their base64, which is how the host passes a binary property such as a Kafka header.

    A text that the app itself names keeps its meaning.
    """
    encoded = {b64encode(kind.encode()).decode(): kind for kind in types}
    return {text: kind for text, kind in encoded.items() if text not in named}


def _label(delivery: Delivery) -> str | None:
    """Return the Service Bus subject. In an event, `subject` is the event's type instead."""
    return _text(delivery.system_properties.get("subject")) if delivery.meaning else delivery.subject


def _text(value: object) -> str | None:
    if isinstance(value, bytes):
        return value.decode(errors="replace") or None
    if isinstance(value, str):
        return str.__str__(value) or None
    return str(int(value)) if isinstance(value, int) and not isinstance(value, bool) else None


def _quoted(kind: str) -> str:
    return repr(kind[:_LONGEST_NAME])[: 2 * _LONGEST_NAME] + ("..." if len(kind) > _LONGEST_NAME else "")
