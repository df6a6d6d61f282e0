"""When a confirmed action starts, starts again, or offers another try. A scripted change decides how it ends."""

# ruff: noqa: F811

import asyncio
from dataclasses import dataclass

import pytest

from shared.console.loaded_code import LoadedCode
from shared.console.previews import Plan, Previews, SavedPreviews
from shared.console.requests import Request, request_of
from shared.operations.changes.driver import Row
from shared.operations.errors import InvalidRequest, Misconfigured, ServiceUnavailable
from shared.operations.risks import Risk, RiskKind
from shared.operations.shown import Outdated
from tests.support.console import console, console_for, value_of  # noqa: F401

RISK = Risk(RiskKind.DUPLICATE, "It may be applied twice.")
CAN_CONFIRM = 'name="plan"'


@dataclass
class Scripted:
    error: Exception | None = None
    preview_error: Exception | None = None
    is_unfinished: bool = False
    risks: tuple[Risk, ...] = ()
    """Only the preview foresees these, as if the run ended before it reached their item."""
    late_risks: tuple[Risk, ...] = ()
    runs: int = 0
    may_end: asyncio.Event | None = None

    async def run(self, attempt):
        attempt.risks.refuse(self.late_risks if attempt.audit else self.risks)
        attempt.rows.append(Row("item", "changed", ""))
        if attempt.audit:
            self.runs += 1
            attempt.is_unfinished = self.is_unfinished
            if self.may_end:
                await self.may_end.wait()

        if error := self.error if attempt.audit else self.preview_error:
            raise error


@pytest.fixture
def change(monkeypatch):
    change = Scripted()

    def scripted(*_):
        return Request(change, "Change", shows_progress=change.may_end is not None)

    monkeypatch.setattr("shared.console.actions.request_of", scripted)
    return change


async def preview_of(console, status=200, **form):
    return await console.post("/effects/lift", status, name="item", **form)


@pytest.mark.parametrize(
    ("is_unfinished", "error", "status", "runs"),
    [
        (False, None, 200, 1),
        (True, None, 200, 2),
        (False, InvalidRequest("No."), 409, 1),
        (False, Misconfigured("No role."), 409, 2),
        (False, ServiceUnavailable("Down."), 503, 2),
    ],
)
async def test_a_second_click_runs_only_what_can_get_further(console, change, is_unfinished, error, status, runs):
    change.is_unfinished = is_unfinished
    change.error = error
    preview = await preview_of(console)

    for _ in range(2):
        await console.confirm(preview, status)

    assert change.runs == runs


async def test_a_second_click_does_not_repeat_a_run_that_is_under_way(console, change):
    change.is_unfinished = True
    change.may_end = asyncio.Event()
    preview = await preview_of(console)

    for _ in range(2):
        await console.confirm(preview)

    assert change.runs == 1


@pytest.mark.parametrize("form", [{"why": " "}, {"why": "Checked.", "accept": RISK.kind.value}], ids=str)
async def test_a_missing_reason_or_another_risk_gets_a_new_preview(console, change, form):
    plan = value_of("plan", await preview_of(console))

    again = await console.post("/do", 409, plan=plan, **form)

    assert (CAN_CONFIRM in again, change.runs) == (True, 0)


async def test_another_try_keeps_the_accepted_risks(console, change):
    change.risks = (RISK,)
    change.error = ServiceUnavailable("Down.")
    stopped = await console.confirm(await preview_of(console, accept=RISK.kind.value), 503)
    change.error = None

    await console.submit(stopped, "Try again")

    assert change.runs == 2


@pytest.mark.parametrize("risks", [(), (RISK,)], ids=["none", "refused"])
async def test_a_result_offers_a_risk_at_which_the_run_has_stopped(console, change, risks):
    change.late_risks = risks

    result = await console.confirm(await preview_of(console))

    assert ('name="accept"' in result) is bool(risks)


async def test_a_preview_that_has_failed_halfway_cannot_be_confirmed(console, change):
    change.preview_error = ServiceUnavailable("Down.")

    assert CAN_CONFIRM not in await preview_of(console, 503)


@pytest.mark.parametrize(("error", "status"), [(None, 200), (Outdated("has changed."), 409)], ids=["result", "preview"])
async def test_after_the_code_has_changed_only_a_result_is_shown(hotel, change, tmp_path, error, status):
    change.error = error
    async with console_for(hotel.services, code=LoadedCode(tmp_path)) as console:
        preview = await preview_of(console)
        await console.confirm(preview, status)
        (tmp_path / "topology.json").write_text("{}")

        page = await console.get(f"/do?plan={value_of('plan', preview)}", status)

        assert ("The code has changed" in page) is (error is not None)
        assert "The code has changed" in await console.get("/audit", 409)
        assert (await console.client.get(f"{console.auth.root}/style.css")).status == 200


async def test_a_page_needs_both_the_cookie_and_the_secret_path(console):
    client, root = console.client, console.auth.root
    [cookie] = client.session.cookie_jar
    client.session.cookie_jar.clear()
    signed_in = {"Cookie": f"{cookie.key}={cookie.value}"}

    requests = [(root, signed_in), (root, {}), ("", signed_in)]
    statuses = [(await client.get(f"{path}/style.css", headers=headers)).status for path, headers in requests]

    assert statuses == [200, 403, 403]
    assert cookie["httponly"]


@pytest.mark.parametrize("is_saved", [False, True])
async def test_a_preview_can_be_read_often_but_taken_once(tmp_path, is_saved):
    previews = SavedPreviews(tmp_path) if is_saved else Previews()
    id = await previews.add(Plan("parked", "discard", {}, ["portal:1"], [], ""))

    found = [await read(id) is not None for read in (previews.get, previews.get, previews.take, previews.take)]

    assert found == [True, True, True, False]


def test_a_release_cannot_be_undone():
    form = {"listed": "yes", "function": "washing", "time": "2026-01-31T12:00:00Z"}

    assert request_of(None, "effects", "release", form, []).is_irreversible
