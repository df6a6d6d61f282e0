"""Under `dev`, `status`, `explain`, `doctor` and the console show an app that is not making progress."""

import json
import re
import shutil

import pytest

from tests.docs.pages import ROOT
from tests.support.dev import TIMEOUT_SECONDS, run, running_dev, sign_in
from tests.support.waiting import wait_until

APP = """
from shared.app import IdempotentApp
from shared.idempotency import Holding, UnitOfWork

app = IdempotentApp(database="demo")
items = app.container("items", partition_key="/owner")
app.setting("MailUrl")
app.health()


async def count(message: dict, work: UnitOfWork) -> None:
    work.upsert({"id": "total", "cents": message["cents"]})


unhurried = Holding(tries=100)  # By default, the failing event would be parked after a minute.
app.on_event_hub("pings", name="pings", function_name="pings", container=items, partition="owner", holding=unhurried)(
    count
)
app.on_http("totals", function_name="totals", container=items, partition="owner")(count)
"""


@pytest.fixture
def dev(tmp_path):
    shutil.copy(ROOT / "host.json", tmp_path)
    (tmp_path / "function_app.py").write_text(APP)
    with running_dev(tmp_path) as dev:
        yield dev


def test_a_missing_setting_and_a_failing_event_are_visible(dev, tmp_path):
    assert "totals: http /api/totals" in dev.until("Ready")
    [check] = [each for each in run(tmp_path, "doctor")["checks"] if each["verdict"] == "failed"]
    [group] = run(tmp_path, "status")["groups"]
    assert "setting is missing" in check["detail"] == group["description"]

    (tmp_path / "local.settings.json").write_text(json.dumps({"Values": {"MailUrl": "mail"}}))
    wait_until(lambda: (tmp_path / "dev.log").read_text().count("Ready") == 2)
    status = run(tmp_path, "status")
    assert (status["groups"], status["unknown"]) == ([], [])

    run(tmp_path, "send", "pings", "--id", "bad", "--wait", "0", body={"owner": "a"})
    [group] = wait_until(lambda: run(tmp_path, "status")["groups"])
    cause, _, which = group["description"].rpartition(". ")
    assert (group["owner"], group["reason"], which) == ("pings", "failing", "Message bad.")
    assert re.fullmatch(r"KeyError in function_app\.\w+, line \d+", cause)
    [event] = run(tmp_path, *group["next_step"]["arguments"])["events"]
    assert (event["what"], event["text"].partition(";")[0]) == ("failing", cause)
    address = (tmp_path / "dev.log").read_text().rpartition("Console ")[2].split()[0]
    browser, overview = sign_in(address)
    with browser.open(overview, timeout=TIMEOUT_SECONDS) as response:
        assert group["description"] in response.read().decode()
