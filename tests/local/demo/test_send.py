"""`make send` against the stack that `make up` runs: real parts, real SDKs, the app of this checkout."""

from pathlib import Path

import pytest

from local.demo.duplicate_check import order_versions
from local.demo.send import main, send
from local.stack import Stack, whereabouts
from local.stack.whereabouts import published, read


async def test_what_was_sent_is_shown_with_what_became_of_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Sent again, everything is dropped or absorbed, and nothing changes."""
    file = tmp_path / "settings.json"
    async with Stack.running(azurite=True, monitor=True, logs=tmp_path) as stack:
        with published(stack, file):
            where = read(file)
        assert not file.exists()
        await send(where, 1000)
        first = capsys.readouterr().out
        await stack.service_bus.advance_clock(601)
        await send(where, 1000, again=True)
        second = capsys.readouterr().out
        written, after_duplicate = await order_versions(where)
    assert written == after_duplicate
    for shown in (first, second):
        assert "message id 1000/placed" in shown
        assert '"movementId": "m-1000-9"' in shown
        assert "1001/placed in orders/$DeadLetterQueue: Malformed: lines.0.unitPrice" in shown
        assert '"count": 10' in shown
        assert "make send AGAIN=1000" in shown
    assert "messages dropped as duplicate: 1\n  messages completed: 1\n" in first


def test_without_a_stack_there_is_nothing_to_send_to(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """And it says what to do."""
    monkeypatch.setattr("sys.argv", ["send"])
    monkeypatch.setattr(whereabouts.read, "__defaults__", (tmp_path / "nothing.json",))
    assert main() == 1
    assert "make up" in capsys.readouterr().err
