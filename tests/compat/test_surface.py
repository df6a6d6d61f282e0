"""Tests that the public names, parameters, flags, routes and make targets of earlier releases still exist."""

import json
import re
import subprocess
import sys
from importlib import import_module

import pytest

import shared
from shared.compat.aliases import ALIASES
from tests.compat.recorded import RELEASES, ROOT, SNAPSHOT


def accepts_calls_of(old, new):
    """Return whether every call that is valid for the signature `old` is also valid for `new`."""
    if not old or not new:
        return not old
    before, after = (signature.partition("(")[2][:-1] for signature in (old, new))
    positional, now_positional = (text.partition("*")[0].replace("=", "").split() for text in (before, after))
    names, now_names = ({word.rstrip("=") for word in text.split()} - {"*", "**"} for text in (before, after))
    required, now_required = ({word for word in text.split() if word.isidentifier()} for text in (before, after))
    return (
        old.startswith("async") == new.startswith("async")
        and now_positional[: len(positional)] == positional
        and (names <= now_names or "**" in after)
        and ("**" in after or "**" not in before)
        and now_required <= required
    )


def is_compatible(old, new):
    if new is None:
        return False
    old_signature, _, old_attributes = old.partition("; ")
    new_signature, _, new_attributes = new.partition("; ")
    return accepts_calls_of(old_signature, new_signature) and set(old_attributes.split()) <= set(new_attributes.split())


def incompatibilities(pinned, found):
    problems = [
        f"{name}: {old} -> {found['names'][name]}"
        for name, old in pinned["names"].items()
        if not is_compatible(old, found["names"][name])
    ]
    for kind in ("flags", "triggers", "template", "make"):
        problems += [f"missing from {kind}: {entry}" for entry in pinned[kind] if entry not in found[kind]]
    problems += [
        f"new required template parameter: {name}" for name in found["required"] if name not in pinned["required"]
    ]
    return problems


def test_the_public_api_of_every_release_still_exists():
    command = [sys.executable, "-m", "tests.compat.surface", SNAPSHOT]
    today = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)  # noqa: S603
    problems = incompatibilities(json.loads(SNAPSHOT.read_text()), today)
    assert not problems, "Keep the old name, or give the new parameter a default:\n" + "\n".join(problems)


def test_the_installed_package_exports_every_pinned_name_of_the_core():
    pinned = json.loads(SNAPSHOT.read_text())["names"]
    core = {name.partition(":")[2].partition(".")[0] for name in pinned if name.startswith("shared.idempotency:")}
    assert core <= set(shared.__all__)
    assert all(getattr(shared, name) is getattr(shared.idempotency, name) for name in core)


def test_every_old_import_path_can_be_imported():
    assert all(import_module(f"shared.{path}") for path in ALIASES)


@pytest.mark.parametrize(
    "new",
    [
        None,
        "; x",
        "(a b= * c **)",
        "(a b= * c); x",
        "(b= a * c **); x",
        "(a b * c **); x",
        "(a b= * c d **); x",
        "async (a b= * c **); x",
    ],
)
def test_a_breaking_change_is_detected(new):
    assert is_compatible("(a b= * c **); x", "(a= b= d= * c e= **); x y")
    assert not is_compatible("(a b= * c **); x", new)


def test_a_removed_parameter_is_detected():
    assert not is_compatible("(a b= * c)", "(a b=)")


def test_the_changelog_has_the_commit_of_each_release():
    commits = re.findall(r"^## .+, commit `(\w+)`$", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert commits == list(reversed(RELEASES))
