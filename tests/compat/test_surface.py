"""Tests that the public names, parameters, flags, routes and make targets of earlier releases still exist."""

import json
import subprocess
import sys
from fnmatch import fnmatch

import pytest

from tests.compat.recorded import RELEASES, ROOT, folder_of

INTERNAL = (
    # These modules are not checked. Applications import from `shared.idempotency` instead, which is checked.
    *(f"shared.idempotency.{name}" for name in ("flow.*", "attempts", "batch", "course", "intake", "patience")),
    # Internal helpers of the outbox, telemetry, stores and transports. No public signature mentions them.
    *(f"shared.relay.{name}" for name in ("amqp", "blocks", "connection", "marks", "partitions", "rounds", "sending")),
    *(f"shared.telemetry.{name}" for name in ("bounded", "*_lines", "ends", "harmless", "producers", "underway")),
    *(f"shared.stores.{name}" for name in ("items", "cosmos_errors", "cosmos_round_trips")),
    *(f"shared.transports.{name}" for name in ("json_slices", "settlement_messages")),
    "shared.idempotency._moved",
    "shared.topology_limits",
    "shared.relay.memory",
)
EXEMPT = (
    # These methods and functions may change, because only the library's own modules called them.
    *(f"*:IdempotentConsumer.{name}" for name in ("attempts", "recall", "remember", "settle")),
    *("*.work.lines:with_missing", "*.work.lines:without_done"),
    # Earlier releases gave these functions two different signatures. test_programs.py checks that both still work.
    *("*:CompletedMarkers.recall", "*:CompletedMarkers.remember", "shared.transports.service_bus:deliveries"),
)


def recorded(release):
    return json.loads((folder_of(release) / "surface.json").read_text())


@pytest.fixture(scope="module")
def today():
    files = [folder_of(release) / "surface.json" for release in RELEASES]
    command = [sys.executable, "-m", "tests.compat.surface", *files]
    return json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)  # noqa: S603


def accepts_calls_of(old, new):
    """Return whether every call that is valid for the signature `old` is also valid for `new`."""
    if not old or not new:
        return new is not None and not old
    before, after = (signature.partition("(")[2][:-1] for signature in (old, new))
    positional, now_positional = (text.partition("*")[0].replace("=", "").split() for text in (before, after))
    names, now_names = ({word.rstrip("=") for word in text.split()} - {"*", "**"} for text in (before, after))
    required, now_required = ({word for word in text.split() if word.isidentifier()} for text in (before, after))
    return (
        old.startswith("async") == new.startswith("async")
        and now_positional[: len(positional)] == positional
        and (names <= now_names or "**" in after)
        and now_required <= required
    )


@pytest.mark.parametrize("release", RELEASES)
def test_released_names_exist_with_compatible_signatures(release, today):
    broken = [
        f"{name} {old} -> {today['names'][name]}"
        for name, old in recorded(release)["names"].items()
        if not any(fnmatch(name.partition(":")[0], pattern) for pattern in INTERNAL)
        and not any(fnmatch(name, pattern) for pattern in EXEMPT)
        and not accepts_calls_of(old, today["names"][name])
    ]
    assert not broken, "Keep an alias, or give the new parameter a default:\n" + "\n".join(broken)


@pytest.mark.parametrize("kind", ["flags", "triggers", "template", "make"])
@pytest.mark.parametrize("release", RELEASES)
def test_released_flags_triggers_template_parameters_and_make_targets_still_exist(release, kind, today):
    missing = [entry for entry in recorded(release)[kind] if entry not in today[kind]]
    assert [entry for entry in missing if not entry.startswith("required ")] == []


@pytest.mark.parametrize("release", RELEASES)
def test_the_template_has_no_new_required_parameter(release, today):
    assert {entry for entry in today["template"] if entry.startswith("required ")} <= set(recorded(release)["template"])


@pytest.mark.parametrize("new", [None, "", "(b= a * c)", "(a b * c)", "(a b=)", "(a b= * c d)", "async (a b= * c)"])
def test_a_breaking_signature_is_detected(new):
    assert accepts_calls_of("(a b= * c)", "(a= b= x= * c y=)")
    assert not accepts_calls_of("(a b= * c)", new)
