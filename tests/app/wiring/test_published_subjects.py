"""`work.publish` refuses a message without a subject if every subscription of its topic selects by subject."""

import pytest

from shared import Processed
from shared.app import IdempotentApp, Topology
from shared.testing import Harness, verify

RETURN = {"owner": "a"}
ENDED = {"subject": "Ended"}
IN_SESSIONS = {"subject": "Inspected", "sessions": True}
BY_SUBJECT = {"rules": {"paid": {"correlationFilter": {"label": "Paid"}}}}
BY_REGION = {"rules": {"north": {"sqlExpression": "region = 'north'"}}}


def rental(readers, *, of_other_app=None, subject=None):
    """`readers` has the options of each of the app's subscriptions."""
    listed = {"other": of_other_app} if of_other_app else {}
    app = IdempotentApp(
        database="rental", topology=Topology.from_json({"topics": {"events": {"subscriptions": listed}}})
    )
    fleet = {"container": app.container("fleet", partition_key="/owner"), "partition": "owner"}
    events = app.topic("events")

    @app.on_queue("returns", publishes=[events], **fleet)
    async def take_back(message: dict, work):
        work.upsert({"id": "returned"})
        work.publish(events.message(message, subject=subject, session_id="s"))

    async def read(message: dict, work): ...

    for number, options in enumerate(readers):
        app.on_subscription(events, f"reader{number}", function_name=f"read{number}", **fleet, **options)(read)
    return app


@pytest.mark.parametrize("subject", [None, ""])
@pytest.mark.parametrize(
    ("readers", "of_other_app", "offered"),
    [
        ([ENDED], None, "['Ended']"),
        ([ENDED, IN_SESSIONS], None, "['Ended', 'Inspected']"),
        ([], BY_SUBJECT, "['Paid']"),
    ],
)
async def test_a_message_without_a_subject_commits_nothing(readers, of_other_app, offered, subject):
    harness = Harness(rental(readers, of_other_app=of_other_app, subject=subject))

    with pytest.raises(ValueError, match="selects by subject") as raised:
        await harness.send("returns", RETURN)

    assert f"Pass subject=, such as one of {offered}" in str(raised.value)
    assert await harness.documents("fleet") == []


async def test_verify_reports_it_too():
    with pytest.raises(AssertionError, match="Pass subject="):
        await verify(rental([ENDED]), [("returns", RETURN)])


@pytest.mark.parametrize(
    ("readers", "of_other_app", "subject"),
    [([], None, None), ([ENDED, {}], None, None), ([ENDED], BY_REGION, None), ([ENDED], None, "Unread")],
    ids=["no subscription", "one takes all", "one has another filter", "a subject that nobody reads"],
)
async def test_any_other_message_is_published(readers, of_other_app, subject):
    harness = Harness(rental(readers, of_other_app=of_other_app, subject=subject))

    assert await harness.send("returns", RETURN) == Processed(None)
    assert len(harness.published()) == 1
