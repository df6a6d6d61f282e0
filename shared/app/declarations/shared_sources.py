"""Checks the options of the handlers that share a source, and combines them into those of one consumer."""

import inspect
import re
from collections.abc import Iterator, Sequence
from typing import Any

from ...idempotency.keys.selectors import Selector
from ..errors import DeclarationError, require
from .declared_options import DeclaredOptions

OWN_OPTIONS = (
    *("subject", "parse", "partition", "identity", "fingerprint", "meaning", "legacy_markers", "entity_id"),
    *("versions", "publishes", "effects", "check_first", "transient"),
)
"""The options that each handler sets for itself. Any other option applies to the whole source."""
_ADDITIVE = ("headers", "credential_parameters")


def check_routing_options(options: DeclaredOptions) -> None:
    subject = "any" if options.subject is None else options.subject
    selector = id if options.subject_from is None else options.subject_from
    ignore = options.ignore or ()
    require(
        isinstance(subject, str | list | tuple) and subject and all(each and isinstance(each, str) for each in subject),
        'Pass subject= as a message type, or as a list of them, such as subject="Deposited".',
    )
    require(
        callable(selector) and not (inspect.isclass(selector) or inspect.iscoroutinefunction(selector)),
        'Pass subject_from= as a selector, such as BodyField("type"), or as a `def` function of the Delivery.',
    )
    require(
        options.subject is not None or "*" not in ignore, 'ignore=["*"] would ignore every message. Pass subject= too.'
    )
    _check_not_ignored(options.subjects, ignore)


def starred_subjects(options: DeclaredOptions) -> Iterator[str]:
    """Describe a `subject=` that is written as a pattern. Only the app's own function can be meant to return a star."""
    selector = options.subject_from
    starred = [subject for subject in options.subjects if "*" in subject]
    if starred and (selector is None or isinstance(selector, Selector)):
        yield (
            f"subject= has {starred}, but * is not a wildcard there, so only that exact type matches. List the types, "
            "or pass subject_from= a function that returns this text for each of them."
        )


def shared_options(handlers: Sequence[tuple[str, DeclaredOptions]]) -> dict[str, Any]:
    """Return the options of the whole source, given each handler's name and options. Raises `DeclarationError`."""
    shared: dict[str, Any] = {}
    takers: dict[str, str] = {}
    owners: dict[object, tuple[str, Any]] = {}
    for handler, options in handlers:
        subjects = options.subjects
        for subject in sorted(takers.keys() & subjects):
            raise DeclarationError(
                f"{takers[subject]} and {handler} both take {subject!r}. Remove it from one subject=."
            )
        takers |= dict.fromkeys(subjects, handler)

        for effect in options.effects or ():
            first, known = owners.setdefault(("effect", effect.name), (handler, effect))
            require(
                known == effect,
                f"{first} and {handler} declare different effects named {effect.name!r}. Rename one, or share it.",
            )
        for name, value in options.passed().items():
            if name in OWN_OPTIONS:
                continue
            if name in _ADDITIVE:
                shared[name] = (*shared.get(name, ()), *value)
                continue
            first, known = owners.setdefault(name, (handler, value))
            require(
                {*known} == {*value} if name == "ignore" else known == value,
                f"{first} and {handler} share a source, so they cannot have different values for {name}=. "
                + ("Use one container for both." if name == "container" else "Pass it to only one of them."),
            )
            shared[name] = known
        for name in sorted(_marker_options(options) ^ _marker_options(handlers[0][1])):
            raise DeclarationError(
                f"{handlers[0][0]} and {handler} share a source, so they must store their markers in the same way. "
                f"Pass {name}= to both, or to neither.",
            )
    for _, options in handlers:
        _check_not_ignored(options.subjects, shared.get("ignore", ()))
    return shared


def _marker_options(options: DeclaredOptions) -> set[str]:
    """Return the names of the passed options that decide where markers are stored."""
    values = {"entity_id": options.entity_id, "latest_state": options.latest_state}
    return {name for name, value in values.items() if value}


def function_name_for(consumer: str) -> str:
    """Name the function after the consumer, so that adding, renaming or reordering handlers does not change it."""
    name = re.sub(r"[^A-Za-z0-9_-]+", "_", consumer.removesuffix("/$Default")).strip("_")
    return (name if name[:1].isalpha() and name.lower() != "host" else f"on_{name}")[:128]


def _check_not_ignored(subjects: Sequence[str], ignore: Sequence[str]) -> None:
    for subject in sorted({*subjects}.intersection(ignore)):
        raise DeclarationError(f"{subject!r} is in both subject= and ignore=. Remove one.")
