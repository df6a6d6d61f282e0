"""Exception text is logged only on request, and is read back only under `dev`."""

import json
from dataclasses import replace

import pytest

from shared.idempotency import Reason, Rejected, once
from shared.idempotency.diagnostics.exception_text import SETTING
from shared.operations.dev.tracebacks import read_tracebacks
from shared.operations.environment.target import Target
from shared.operations.failed_messages.model import FailedMessage
from shared.telemetry import tracebacks
from tests.support import examples
from tests.support.listening import NOON, Listener, ended, raised, retrying


@pytest.mark.parametrize("is_on", [False, True])
def test_only_the_setting_puts_exception_text_in_the_log(is_on, monkeypatch, caplog):
    monkeypatch.setenv(SETTING, str(is_on))
    tracebacks._log_once.cache_clear()
    hook, call = Listener().telemetry.hook, examples.delivery(source=once.SOURCE)
    for id in ("m-1", "m-1", "m-2"):
        hook(replace(retrying(examples.delivery(message_id=id)), cause=raised("secret")))
    hook(ended(error=raised("secret"), delivery=call, identity="once-1"))
    hook(ended(error=raised("secret of the event in front")))
    ids = [each.messageId for each in caplog.records if "secret" in str(vars(each))]
    assert ids == (["m-1", "m-2", "once-1"] if is_on else [])


async def test_the_latest_traceback_is_read_under_dev_and_nowhere_else(tmp_path):
    log, settings = tmp_path / "logs.jsonl", tmp_path / "settings.json"
    fields = {"event": tracebacks.EVENT, "consumer": "orders", "messageId": "m-1", "key": "abc"}
    lines = [json.dumps({"text": f"heading\n{text}", "fields": fields}) for text in ("old", "new", "unfinished")]
    log.write_text("\n".join(lines)[:-5])
    settings.write_text(json.dumps({"DeliveryLog": str(log)}))
    message = FailedMessage(
        name="orders:1",
        consumer="orders",
        source="orders",
        reason="Failed",
        description="",
        message_id="m-1",
        since=NOON,
        body_bytes=0,
    )
    found = await read_tracebacks(Target("local dev", {}, path=settings))
    assert found.of_rejected(message) == "new"
    assert found.of_rejected(replace(message, message_id=None, keys=frozenset({"abc"}))) == "new"
    for changes in ({"reason": "Refused"}, {"consumer": "refunds"}, {"message_id": "m-2"}):
        assert found.of_rejected(replace(message, **changes)) is None
    assert (await read_tracebacks(Target("azd environment prod", {}, path=settings))).of_rejected(message) is None


@pytest.mark.parametrize("is_on", [False, True])
def test_the_exception_behind_a_once_rejection_is_logged_only_with_the_setting(is_on, monkeypatch, caplog):
    monkeypatch.setenv(SETTING, str(is_on))
    tracebacks._log_once.cache_clear()
    hook = Listener().telemetry.hook
    for reason in (Reason.NO_STABLE_KEY, Reason.NO_STABLE_KEY, Reason.MALFORMED):
        hook(ended(Rejected(reason, "It raised."), cause=raised("secret")))
    culprits = [each.getMessage().split()[1] for each in caplog.records if "secret" in str(vars(each))]
    assert culprits == (["identity=", "fingerprint="] if is_on else [])
