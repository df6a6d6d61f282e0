"""`make send` against the stack that `make up` runs: real parts, real SDKs, the app of this checkout."""

import asyncio
import json
import os
import re
import runpy
import sys
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from local.demo.duplicate_check import order_versions
from local.demo.send import main, resending_advice, send
from local.demo.topology import TOPOLOGY, Topology
from local.stack import Stack, whereabouts
from local.stack.whereabouts import published, read
from tests.support.proxy import refusing_proxy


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
        with refusing_proxy() as (url, requests):
            environment = {"PATH": os.environ["PATH"], "http_proxy": url}
            curl = await asyncio.create_subprocess_shell(re.search("curl .*", first)[0], env=environment)
            assert await curl.wait() == 0
        assert requests == []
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
        assert "messages dropped as duplicate: 1\n  messages completed: 1\n" in shown


@pytest.mark.parametrize(
    ("window", "text", "advances"),
    [
        ("PT90S", "for 90 seconds.", ["91"]),
        ("PT10M", "for 10 minutes.", ["601"]),
        ("PT1H", "for 1 hour.", ["3601"]),
        ("P2D", "for 2 days.", ["172801"]),
        (None, "Duplicate detection is off", []),
    ],
)
def test_the_advice_uses_the_detection_window_of_the_orders_queue(window, text, advances, tmp_path, monkeypatch):
    content = json.loads(TOPOLOGY.read_text())
    content["queues"]["orders"]["duplicateDetectionHistoryTimeWindow"] = window
    file = tmp_path / "topology.json"
    file.write_text(json.dumps(content))
    monkeypatch.setattr("local.demo.topology.TOPOLOGY", file)

    advice = resending_advice(Topology(), "http://127.0.0.1")

    assert text in advice
    assert re.findall(r'"advance": (\d+)', advice) == advances


@pytest.mark.parametrize("command", ["local.demo.send", "local.demo.duplicate_check"])
def test_a_command_bypasses_the_proxy_before_it_looks_for_the_stack(command, monkeypatch):
    def read_no_further():
        raise LookupError(os.environ.get("no_proxy"))

    monkeypatch.setattr(os, "environ", {"http_proxy": "http://proxy.invalid"})
    monkeypatch.setattr("sys.argv", [command])
    monkeypatch.setattr("local.demo.shop.require_whole_shop", AsyncMock())
    monkeypatch.setattr(whereabouts, "read", read_no_further)
    monkeypatch.delitem(sys.modules, command)
    with pytest.raises(LookupError, match=r"127\.0\.0\.1"):
        runpy.run_module(command, run_name="__main__")


def test_without_a_stack_there_is_nothing_to_send_to(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """And it says what to do."""
    monkeypatch.setattr("sys.argv", ["send"])
    monkeypatch.setattr("local.demo.send.require_whole_shop", AsyncMock())
    monkeypatch.setattr(whereabouts.read, "__defaults__", (tmp_path / "nothing.json",))
    assert main() == 1
    assert "make up" in capsys.readouterr().err
