"""Checks that the tests in docs/testing.md find the mistakes that the page says they find."""

from importlib import import_module
from unittest.mock import AsyncMock

import pytest

from shared.idempotency import Refused
from shared.testing import Harness
from tests.manual.transcript import Edit, steps_of

from .pages import app_of, files_of, importable, imported, load, path_of, source_of

REVISIONS = 'not current or current["revision"] < rating["revision"]'
FAILING_CLIENT = "examples/failing_client.py"
REPAYMENT_HANDLER = "async def repay_credit("
ON_CONNECTION_ERROR = """
import functools

def on_connection_error(*, retry):
    def decorate(handler):
        @functools.wraps(handler)
        async def wrapper(message, work):
            try:
                await handler(message, work)
            except ConnectionError:
                if retry:
                    await handler(message, work)

        return wrapper

    return decorate
"""


def documented(module, app):
    """Import one of the page's test files, with this source as its function_app.py."""
    with importable(files_of("testing.md") | {"function_app": app}):
        return import_module(module)


async def test_the_documented_race_is_found_only_after_the_documented_edit():
    app = app_of("testing.md")
    await documented("test_races", app).test_a_purchase_races_with_a_lower_limit()

    [edit] = [step for step in steps_of(path_of("testing.md").read_text()) if isinstance(step, Edit)]
    with pytest.raises(AssertionError, match="matches no serial order"):
        await documented("test_races", edit.applied_to(app)).test_a_purchase_races_with_a_lower_limit()


@pytest.mark.parametrize(
    ("correct", "wrong"),
    [
        (REVISIONS, "True"),
        ('work.effect("rating-mail", rating_mailer.value.send, request=rating)', "rating_mailer.value.send()"),
    ],
)
async def test_the_documented_invariant_finds_both_mistakes(correct, wrong):
    tests = documented("test_ratings", app_of("testing.md").replace(correct, wrong))
    with pytest.raises(AssertionError, match="The invariant does not hold"):
        await tests.test_the_newest_rating_wins_and_each_is_mailed_once()


async def test_a_lost_revision_passes_without_the_invariant():
    tests = documented("test_ratings", app_of("testing.md").replace(REVISIONS, "True"))
    messages = [("credit-ratings", {"customer_id": "c1", "grade": "A", "revision": number}) for number in (1, 2)]
    result = await tests.verify(
        tests.app, messages, dependencies={tests.rating_mailer: tests.AsyncMock()}, schedules=20
    )
    assert result.outcomes["Processed"] > 0


async def test_the_documented_outage_passes_for_the_correct_handler():
    await load(FAILING_CLIENT).test_a_repayment_is_applied_once_after_an_outage()


@pytest.mark.parametrize(
    ("decorator", "failure"),
    [
        ("@on_connection_error(retry=True)", "must count once"),
        ("@on_connection_error(retry=False)", "must finish its work"),
    ],
)
async def test_the_documented_outage_finds_a_retry_and_a_caught_exception(decorator, failure):
    app = source_of(FAILING_CLIENT).replace(REPAYMENT_HANDLER, f"{decorator}\n{REPAYMENT_HANDLER}")
    tests = imported(ON_CONNECTION_ERROR + app)
    with pytest.raises(AssertionError, match=failure):
        await tests.test_a_repayment_is_applied_once_after_an_outage()


async def test_a_new_customer_can_set_a_limit_and_buy():
    harness = Harness(load("testing.md").app)
    await harness.request("POST", "credit/c1/limit", {"cents": 100})
    await harness.send("credit-events", {"customer_id": "c1", "cents": 80}, subject="Purchased")
    assert (await harness.get("credit", "c1", "debt"))["cents"] == 80


async def test_a_late_retry_does_not_restore_an_older_limit():
    harness = Harness(load("testing.md").app)
    for cents in (100, 50, 100):
        await harness.request("POST", "credit/c1/limit", {"cents": cents}, idempotency_key=f"limit-{cents}")
    assert (await harness.get("credit", "c1", "limit"))["cents"] == 50


async def test_a_sender_cannot_make_a_rating_expire():
    harness = Harness(load("testing.md").app)
    await harness.send("credit-ratings", {"customer_id": "c1", "grade": "A", "revision": 1, "ttl": 60})
    assert "ttl" not in await harness.get("credit", "c1", "rating")


async def test_the_rating_is_not_stored_if_the_mail_is_declined():
    page = load("testing.md")
    declined = {"rating-mail": Refused("Unknown address.")}
    harness = Harness(page.app, dependencies={page.rating_mailer: AsyncMock()}, effects=declined)
    await harness.send("credit-ratings", {"customer_id": "c1", "grade": "A", "revision": 1})
    assert len(harness.calls("rating-mail")) == 1
    assert await harness.get("credit", "c1", "rating") is None
