"""With `renamed_from=`, a renamed source keeps its markers, versions and claims."""

from datetime import UTC, datetime

import pytest
from pydantic import create_model

from shared.app import DeclarationError, IdempotentApp
from shared.idempotency import Delivery, Duplicate, Effect, Processed, Stale, TransientFailure, Versions
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.failed_messages.identification import key_of
from shared.operations.failed_messages.model import FailedMessage
from shared.operations.failed_messages.remedies import next_step
from shared.operations.failed_messages.sources.dead_letters import DeadLetters

from ..releases import Releases, deliver, post


@pytest.mark.parametrize(("trigger", "group"), [("queue", ()), ("subscription", ("ledger",)), ("event_hub", ())])
@pytest.mark.parametrize(("options", "count"), [({"renamed_from": "old"}, 1), ({}, 2)])
async def test_a_copy_from_the_renamed_entity_is_a_duplicate(trigger, group, options, count):
    releases = Releases()
    await deliver(releases.deploy(trigger, "old", *group), "old")
    await deliver(releases.deploy(trigger, "new", *group, **options), "new")
    assert await releases.count() == count


async def test_other_sources_keep_their_own_keys():
    """A CloudEvent names its source, and the positions of the new hub are not those of the old one."""
    releases = Releases()
    old, new = releases.deploy("event_hub", "old"), releases.deploy("event_hub", "new", renamed_from="old")
    outcomes = [await deliver(*each) for each in ((old, "/shop"), (new, "/shop"), (old, "old/0"), (new, "new/0"))]
    assert list(map(type, outcomes)) == [Processed, Duplicate, Processed, Processed]


async def test_the_key_of_an_earlier_release_is_found_too():
    releases = Releases()
    await deliver(releases.deploy("queue", "old"), "old", id="resend", resend_of=("old", "first"))
    new = releases.deploy("queue", "new", renamed_from="old", trust_original_message_id=True)
    assert isinstance(await deliver(new, "new", id="resend", resend_of=("new", "first")), Duplicate)


async def test_versions_continue():
    releases, versions = Releases(), Versions(lambda delivery: delivery.message_id, entity=lambda _: "", strict=True)
    old = releases.deploy("queue", "old", versions=versions)
    for version in "123":
        await deliver(old, "old", id=version)
    new = releases.deploy("queue", "new", versions=versions, renamed_from="old")
    assert isinstance(await deliver(new, "new", id="02"), Stale)
    assert await deliver(new, "new", id="4") == Processed(4)


async def test_an_open_claim_is_continued_without_a_second_call():
    releases, calls = Releases(), []

    async def call(key):
        calls.append(key)

    async def charge(message, work):
        await work.effect("charge", call, request=message)

    async def charge_and_fail(message, work):
        await charge(message, work)
        raise TransientFailure("Not yet.")

    effects = [Effect(name="charge")]
    with pytest.raises(TransientFailure):
        await deliver(releases.deploy("queue", "old", effects=effects, handler=charge_and_fail), "old")
    new = releases.deploy("queue", "new", effects=effects, handler=charge, renamed_from="old")
    assert (await deliver(new, "new"), len(calls)) == (Processed(1), 1)


@pytest.mark.parametrize(
    ("old", "old_path", "new", "new_path"),
    [
        ("accounts/{id}/payments", "Accounts/7/payments", "accounts/{number}/payments", "Accounts/7/payments"),
        ("accounts/{id}", "accounts/7", "accounts/{id:int}", "accounts/7"),
        ("payments", "payments", "v2/payments", "v2/payments"),
        ("v1/payments", "v1/payments", "payments", "payments"),
        ("pay/{id}", "pay/a%20b", "accounts/{number}/payments", "accounts/a%20b/payments"),
        ("{bank}/{id}", "b/7", "accounts/{id}/at/{bank}", "accounts/7/at/b"),
    ],
)
async def test_a_retry_on_the_renamed_route_gets_the_first_response(old, old_path, new, new_path):
    releases = Releases()
    await post(releases.deploy("http", old), f"{old_path}?note=1")
    retry = await post(releases.deploy("http", new, renamed_from=old), f"{new_path}?note=1")
    assert (retry.status_code, retry.headers.get("idempotent-replayed"), await releases.count()) == (200, "true", 1)


async def test_the_renamed_route_still_detects_a_reused_key():
    releases = Releases()
    await post(releases.deploy("http", "pay/{id}"), "pay/7")
    other = await post(releases.deploy("http", "accounts/{number}", renamed_from="pay/{id}"), "accounts/8")
    assert (other.status_code, await releases.count()) == (422, 1)


async def test_a_renamed_webhook_keeps_its_markers():
    releases = Releases()
    await post(releases.deploy("webhook", "old", identity="account"), "old")
    await post(releases.deploy("webhook", "new", identity="account", renamed_from="old"), "new")
    assert await releases.count() == 1


def test_operator_commands_compute_the_same_key():
    releases = Releases()
    old, new = releases.deploy("queue", "old"), releases.deploy("queue", "new", renamed_from="old")
    first, copy = (Delivery(source=source, message_id="m1", body=b"") for source in ("old", "new"))
    assert key_of(new.consumer, copy) == key_of(old.consumer, first) is not None


@pytest.mark.parametrize("value", ["", ["old", "older"]])
def test_the_earlier_name_must_be_one_string(value):
    with pytest.raises(DeclarationError, match="renamed_from="):
        Releases().deploy("queue", "new", renamed_from=value)


def test_publishing_to_the_earlier_queue_is_reported():
    app = IdempotentApp(database="bank", strict=True)
    options = {"container": app.container("accounts", partition_key="/account"), "partition": "account"}

    async def handle(message: dict, work): ...

    app.on_queue("approvals", function_name="approve", publishes=[app.queue("payouts")], **options)(handle)
    app.on_queue("payouts-v2", renamed_from="payouts", **options)(handle)
    with pytest.raises(DeclarationError, match="still publishes to queue 'payouts'"):
        app.get_functions()


def test_a_half_renamed_parameter_is_explained():
    with pytest.raises(DeclarationError, match="The route has: account_id"):
        Releases().deploy("http", "accounts/{account_id}", model=create_model("Payment", cents=int))


async def test_a_dead_letter_of_the_earlier_queue_is_resubmitted_to_the_renamed_one():
    app = IdempotentApp(database="bank")

    @app.on_queue("new", renamed_from="old", container=app.container("a", partition_key="/a"), partition="a")
    async def handle(message: dict, work): ...

    message = FailedMessage(
        name="/old:2",
        consumer="/old",
        source="old",
        reason="Refused",
        description="No.",
        message_id="m",
        since=datetime.now(UTC),
        body_bytes=2,
    )
    services = Services.of(app, Target("no services", {}))
    step = await next_step(services, DeadLetters(services), message)
    assert step.arguments[:5] == ("dead-letters", "resubmit", "/old:2", "--to", "old")
