"""`dev --debug` finds the library's rules by their modules' names, so it must follow when those move."""

from datetime import timedelta
from types import SimpleNamespace

from local.host.worker.debugging.library import adjust
from shared.idempotency import Claims
from shared.idempotency.handlers.crashes import Crashes


def test_a_stop_counts_as_clock_skew_and_never_as_a_crash(monkeypatch):
    monkeypatch.setattr(Claims, "skew", Claims.skew)  # These two lines restore the classes afterwards.
    monkeypatch.setattr(Crashes, "must_record", Crashes.must_record)
    declared = Claims(skew=timedelta(seconds=1))

    adjust(SimpleNamespace(stopped_during_last=lambda _seconds: 30))

    assert declared.skew == timedelta(seconds=31)
    assert Crashes.must_record(None, None) is False
