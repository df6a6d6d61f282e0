"""Runs `outbox export` on the data of version 0.16.0, and `purge_copies` on that of version 0.15.0."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from shared.app.wiring.purging import purge_copies
from shared.operations.audit.trail import find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from tests.cli.conftest import requirements_check  # noqa: F401
from tests.compat.program import START

pytestmark = pytest.mark.asyncio(loop_scope="module")
EXPORT = ("outbox", "export", "reminders", "lost.jsonl", "--since", START.isoformat())
SENT_BY_THE_RELEASE = "22273f5ca8cb3abe32f229922f7197ce04ad0144"


async def test_a_kept_message_is_exported_and_the_other_sent_ones_are_named(release_66d301e7, command, tmp_path):
    report = await command(release_66d301e7, *EXPORT, "--app", "tests.compat.reminders_app:app", expected_code=1)

    entries = map(json.loads, (tmp_path / "lost.jsonl").read_text().splitlines())
    assert {entry["messageId"]: (entry.get("subject"), entry.get("bodyText")) for entry in entries} == {
        "small": ("Due", '{"order":"reminded"}'),
        "large": ("Due", None),
        SENT_BY_THE_RELEASE: (None, None),
    }
    assert {message["message_id"] for message in report["without_body"]} == {"large", SENT_BY_THE_RELEASE}


async def test_the_descriptions_that_an_earlier_purge_has_left_are_purged(release_a3c08d3e):
    release = release_a3c08d3e
    services = Services(release.program.app, Target("the test", release.settings))
    [event] = [row async for row in release.parked.all() if row.purged_at]
    failures = [action.failure for action in await find_actions(services) if action.failure]
    assert event.description
    assert [bool(failure.cause) for failure in failures] == [True, True]

    await purge_copies(release.program.app, datetime.now(UTC) + timedelta(days=100 * 365))

    purged = await release.parked.current(event)
    assert purged == replace(event, description="", version=purged.version)
    blanked = [action.failure for action in await find_actions(services) if action.failure]
    assert blanked == [replace(failure, cause="") for failure in failures]
