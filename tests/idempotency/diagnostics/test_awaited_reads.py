"""A coroutine that is dropped fails a check of access, and changes nothing elsewhere."""

import sys

import pytest

from shared.idempotency import LikelyMistake, Refused
from shared.idempotency.diagnostics.awaited_reads import AccessCheck


async def is_member():
    return False


def admits():
    bool(is_member())


def refuses():
    bool(is_member())
    raise Refused("Sign in first.")


@pytest.mark.parametrize(("check", "error"), [(admits, LikelyMistake), (refuses, Refused)])
def test_a_dropped_coroutine_fails_only_a_check_that_would_pass(check, error):
    with pytest.warns(RuntimeWarning, match="never awaited"), pytest.raises(error), AccessCheck():
        check()


def test_outside_a_check_a_dropped_coroutine_gets_only_pythons_warning(monkeypatch):
    unraisable = []
    monkeypatch.setattr(sys, "unraisablehook", unraisable.append)

    with pytest.warns(RuntimeWarning, match="never awaited"):
        admits()
    assert unraisable == []
