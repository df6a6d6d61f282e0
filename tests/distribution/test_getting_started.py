"""Follows docs/getting-started.md with the built wheel, outside the checkout."""

import json
import re

import psutil
import pytest

from .conftest import ROOT, run
from .terminal import Terminal

PAGE = (ROOT / "docs/getting-started.md").read_text()
STARTER, OUTBOX = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)


def documented(words):
    """Return the first command in the tutorial that contains `words`."""
    return next(line for line in re.findall(r"(?m)^\$ (.*)", PAGE) if words in line)


@pytest.fixture
def shop(environment, tmp_path):
    Terminal(tmp_path, environment).run(documented("init"))
    return Terminal(tmp_path / "shop", environment)


def test_from_an_empty_folder_to_a_resubmitted_message(shop):
    source = shop.folder / "function_app.py"
    assert source.read_text() == STARTER
    assert "2 passed" in shop.run(documented("pytest"))
    with shop.dev("--data", "../data") as dev:
        assert "Services   azurite, cosmos, host, monitor, service-bus\n" in dev.until(r"Console +http://.*\nReady")
        assert re.search("Copy 1: processed.*\n  Wrote total .*500", shop.run(documented("send orders")))
        assert "Copy 1: duplicate" in shop.run(documented("send orders"))
        assert re.fullmatch(r".*\n\S+ orders: processed .*\n\S+ orders: duplicate", dev.until("orders: duplicate"))
        assert "processed" in shop.run(documented("explain")).lower()
        assert shop.document("total")["cents"] == 500

        source.write_text(f"{STARTER}\n\n{OUTBOX}")
        dev.until("Ready")
        assert re.search("rejected.*Malformed.*cents", shop.run(documented("refund-2"), exit_code=1))
        shop.run(documented("> refund.json"))
        shop.run(documented("dead-letters resubmit").replace("refunds:2", "refunds:1"))
        dev.until("shop-events/statistics: processed")
        shop.run(documented("status"))
        assert (shop.document("total")["cents"], shop.document("refunds")["count"]) == (450, 1)
        children = psutil.Process(dev.process.pid).children(recursive=True)
    assert [child for child in children if child.is_running()] == []

    with shop.dev("--data", "../data", "--no-host") as dev:
        assert "func start" in dev.until("Ready")
        assert "CosmosConnection" in json.loads((shop.folder / "local.settings.json").read_text())["Values"]
        assert shop.document("refunds")["count"] == 1
        assert "amount was missing" in shop.run("idempotent-consumers explain refund-2")


def test_the_steps_that_the_windows_job_runs(environment, tmp_path):
    script = ROOT / "tests/distribution/first_steps.py"
    assert run("python", script, tmp_path, env=environment) == "Every step passed.\n"


def test_a_message_survives_a_handler_bug_and_a_syntax_error(shop):
    source = shop.folder / "function_app.py"
    source.write_text(STARTER.replace('total["cents"]', 'total["amount"]'))
    with shop.dev() as dev:
        dev.until("Ready")
        assert "already running" in shop.run("idempotent-consumers dev", exit_code=1)
        sent = shop.run(documented("send orders") + " --id order-1 --wait 1", exit_code=1)
        assert "Copy 1: pending" in sent
        assert "in add_order" in dev.until(r"\n +KeyError: 'amount'")
        source.write_text(STARTER + "def (")
        assert "SyntaxError" in dev.until("messages wait")
        source.write_text(STARTER)
        dev.until('orders: processed "order-1"')
        assert shop.document("total")["cents"] == 500


def test_mistakes_are_reported_in_one_line(shop):
    without_node = shop.run('PATH="${PATH%%:*}" idempotent-consumers dev', exit_code=1)
    assert re.fullmatch("node was not found. .* Node 20 .*\n", without_node)
    assert "event hubs: orders." in shop.run("idempotent-consumers send ordres order.json", exit_code=2)
    assert "larger than 1 MiB" in shop.run("idempotent-consumers send orders /dev/zero", exit_code=2)
