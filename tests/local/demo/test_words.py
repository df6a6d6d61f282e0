"""Counts in the output of a run."""

from local.demo.words import counted


def test_one_is_not_several() -> None:
    """Also where the plural is no s."""
    assert [counted(1, "crash", "crashes"), counted(2, "crash", "crashes"), counted(0, "event")] == [
        "1 crash",
        "2 crashes",
        "0 events",
    ]
