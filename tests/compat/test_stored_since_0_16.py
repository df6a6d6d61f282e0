"""Tests that the formats which are new in version 0.16.0 are still read, and that its requests' copies are known."""

import json
import re
from datetime import timedelta

import pytest

import shared.idempotency as lib
from shared.app import DeclarationError
from shared.idempotency.documents.fence_document import HOLD_SECONDS, FenceDocument
from shared.operations.audit.times import Times
from shared.operations.audit.trail import find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from tests.cli.conftest import requirements_check  # noqa: F401
from tests.compat.conftest import since
from tests.compat.once_app import OnceApp, Output
from tests.compat.program import START, Clock, word
from tests.compat.timers_app import WEEKLY, Timers, day
from tests.compat.wallets_app import WALLET, Charge, Deposit, Wallets

pytestmark = pytest.mark.asyncio(loop_scope="module")
release = since("66d301e7")
STEPS = {
    "deposits_by": lambda delivery: Deposit.model_validate_json(delivery.body).wallet,
    "refunds_by": "first-argument",
}
"""What the changelog's steps change in the app."""


@pytest.fixture
def upgraded(release, monkeypatch):
    """Provide a function that creates the app on the release's data."""
    monkeypatch.setenv("AzureWebJobsStorage", release.settings["AzureWebJobsStorage"])
    return lambda **changes: Wallets(release.settings, "processed again", **STEPS | changes)


async def test_a_request_to_a_typed_partition_gets_its_recorded_response(upgraded):
    assert await upgraded().top_up("typed") == (200, b'"recorded"')


async def test_a_request_with_a_function_key_in_capitals_gets_its_recorded_response(upgraded):
    assert await upgraded().top_up("respelled", "?Code=first") == (200, b'"recorded"')


async def test_a_webhook_keeps_the_partition_of_a_uuid_in_capitals_with_the_selector_that_its_error_names(upgraded):
    with pytest.raises(DeclarationError) as refusal:
        upgraded(deposits_by="wallet").app.get_functions()
    prescribed = re.search("`(lambda.*)`", str(refusal.value))[1]
    wallets = upgraded(deposits_by=eval(prescribed, {"Deposit": Deposit}))  # noqa: S307

    assert [await wallets.deposit(id) for id in ("old", "new")] == [204, 204]

    async with wallets.runtime() as runtime:
        stored = await runtime.stores["wards"].find(WALLET, {}, limit=10)
    assert wallets.ran == ["deposit"]
    assert {document.id for document in stored} == {"deposit-old", "deposit-new"}


async def test_a_helper_with_further_arguments_keeps_its_fingerprint(upgraded):
    wallets = upgraded()
    assert await wallets.refund({"id": "old", "cents": 5}, object()) == "recorded"
    with pytest.raises(lib.FingerprintMismatch):
        await wallets.refund({"id": "old", "cents": 6}, object())


async def test_a_form_gets_its_recorded_response(upgraded):
    assert await upgraded().donate(data={"cents": 5}) == (200, b'"recorded"')


async def test_a_once_key_gives_its_caller_the_recorded_response(upgraded):
    assert await upgraded().invoice() == (200, b"recorded")


@pytest.mark.parametrize("other", [{"user": "bob"}, {"path": "invoices/june?copies=1"}, {"path": "invoices/may"}])
async def test_a_once_key_knows_its_caller_its_path_and_its_query(upgraded, other):
    status, _ = await upgraded().invoice(**other)
    assert status == 422


async def test_a_once_key_knows_its_app_and_source(release, upgraded, monkeypatch):
    async def parked_after_copy(site):
        monkeypatch.setenv("WEBSITE_SITE_NAME", site)
        wallets = upgraded(queue="renamed")
        await wallets.statement()
        assert wallets.ran == []
        return [row.reason async for row in release.parked.all() if row.consumer == "statement"]

    assert await parked_after_copy("bank") == []
    assert await parked_after_copy("shop") == ["FingerprintMismatch"]


async def test_a_helper_keeps_its_selected_content(release, monkeypatch):
    monkeypatch.setenv("AzureWebJobsStorage", release.settings["AzureWebJobsStorage"])
    once = OnceApp("processed again")
    with pytest.raises(lib.FingerprintMismatch):
        await once.invoice({"id": "finished", "cents": 6}, Output())

    assert await once.send_form("second-boundary") == (200, b"recorded")
    status, _ = await once.send_form("second-boundary", "another receipt")
    assert status == 422


async def test_a_claim_accepts_its_request_after_the_model_has_gained_an_optional_field(upgraded):
    class Extended(Charge):
        reference: str | None = None

    wallets = upgraded()
    wallets.request = Extended(cents=5)
    assert word(await wallets.pay("resumed", hours=1)) == "Processed"


async def test_explain_finds_a_message_by_the_document_that_it_wrote(release, command):
    history = await command(release, "explain", "ann", "--app", "tests.compat.clinic_app:app", expected_code=3)
    assert "admissions" in json.dumps(history["events"])


async def test_the_hold_of_a_crashed_commit_delays_others_until_it_ends(upgraded):
    clock = Clock()
    async with upgraded().runtime() as runtime:
        await FenceDocument(runtime.stores["wards"], "held", clock).read_when_free(None)
    assert clock.now() - START == timedelta(seconds=HOLD_SECONDS)


async def test_a_timers_run_vouches_for_its_step_until_its_time_has_passed(release):
    timers = Timers(release.settings, WEEKLY)
    for now, state in ((day(5, 2), "running"), (day(5, 3), "crashed")):
        async with timers.progress("report", now) as progress:
            assert [step.state for step in progress.steps()] == [state]


async def test_an_audit_row_keeps_its_times(release):
    actions = await find_actions(Services(release.program.app, Target("the test", release.settings)))
    (skip,) = [action for action in actions if action.subject == "z:1"]
    assert skip.times == Times("billing", "skipped", START, START + timedelta(days=60))
