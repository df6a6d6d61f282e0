"""Tests the webhooks of docs/http.md and docs/examples with duplicates and unwanted types in each sender's format."""

import asyncio
import hmac
import json
from datetime import timedelta
from itertools import product

import pytest

from shared.testing import Harness

from .pages import load

SECRETS = dict.fromkeys(["StripeSecret", "BankSecret", "GitHubSecret", "SlackSecret", "GraphClientState"], "secret")


def event_grid(harness, n, copy, amount=5, other=None, url=None):
    created, time = "Microsoft.Storage.BlobCreated", "2026-01-31T12:00:00Z"
    data = {"url": url or f"photo-{n}", "contentLength": amount, "sequencer": f"{n:032X}"}
    event = {"id": f"e{n}", "subject": "/blobs/a", "data": data}
    own_schema = {"topic": "/storage", "eventType": created, "eventTime": time}
    cloud_event = {"source": "/storage", "type": created, "specversion": "1.0", "time": time}
    return harness.request("POST", "webhooks/photos", [event | (cloud_event if copy else own_schema) | (other or {})])


def stripe(harness, n, copy, amount=5, secret=b"secret", other=None):
    invoice = {"id": f"in_{n}", "customer": "a", "currency": "usd", "amount_paid": amount * 100}
    data = {"object": invoice | {"hosted_invoice_url": f"/{copy}"}}
    event = other or {"id": f"evt_{n}_{copy}", "type": "invoice.paid", "data": data}
    body = json.dumps({"livemode": True} | event).encode()
    now = int(harness.now.timestamp())
    signature = hmac.digest(secret, b"%d.%b" % (now, body), "sha256").hex()
    return harness.request("POST", "webhooks/stripe", body, headers={"Stripe-Signature": f"t={now},v1={signature}"})


def github(harness, n, copy, amount=5, secret=b"secret", other=None, text=""):
    body = json.dumps(other or {"repository": {"full_name": "a"}, "commits": [{"message": text}] * amount}).encode()
    signature = "sha256=" + hmac.digest(secret, body, "sha256").hex()
    headers = {"X-GitHub-Delivery": f"d{n}", "X-GitHub-Event": "ping" if other else "push"}
    return harness.request("POST", "webhooks/github", body, headers=headers | {"X-Hub-Signature-256": signature})


def slack(harness, n, copy, amount=5, secret=b"secret", other=None):
    event = {"type": "app_mention", "channel": "a", "text": str(amount)}
    body = json.dumps(other or {"event_id": f"Ev{n}", "event": event, "event_context": copy}).encode()
    now = int(harness.now.timestamp())
    signature = "v0=" + hmac.digest(secret, b"v0:%d:%b" % (now, body), "sha256").hex()
    headers = {"X-Slack-Request-Timestamp": str(now), "X-Slack-Signature": signature}
    return harness.request("POST", "webhooks/slack", body, headers=headers)


def graph(harness, ids, state="secret", change="created", kind="#Microsoft.Graph.Message"):
    common = {"subscriptionId": "s", "clientState": state, "changeType": change}
    notifications = [common | {"resourceData": {"@odata.type": kind, "id": id}} for id in ids]
    return harness.request("POST", "webhooks/graph", {"value": notifications})


def bank(harness, n, copy, amount=5, secret=b"secret"):
    body = json.dumps({"transferId": f"t{n}", "wallet": "a", "amount": amount}).encode()
    headers = {"X-Signature": hmac.digest(secret, body, "sha256").hex()}
    return harness.request("POST", "webhooks/bank", body, headers=headers)


RECEIVERS = {
    event_grid: ("http.md", "review-photos", "bytes"),
    stripe: ("examples/stripe.py", "wallets", "amount"),
    bank: ("examples/signed_webhook.py", "wallets", "amount"),
    github: ("examples/github.py", "repositories", "count"),
    slack: ("examples/slack.py", "channels", "count"),
    graph: ("examples/microsoft_graph.py", "mailboxes", "count"),
}
"""For each sender, the page with its handler, and the container and field in which that handler counts."""


def harness_for(send, settings=SECRETS):
    page, _, _ = RECEIVERS[send]
    return Harness(load(page).app, settings=settings)


async def total(harness, send):
    _, container, field = RECEIVERS[send]
    return sum(int(each.get(field, 0)) for each in await harness.documents(container))


@pytest.mark.parametrize("send", [event_grid, stripe, bank, github, slack])
async def test_copies_count_once_and_a_reused_id_is_rejected(send):
    harness = harness_for(send)
    await asyncio.gather(*(send(harness, n, copy) for n, copy in product(range(3), range(2))))
    assert harness.rejected() == []
    await send(harness, 0, 0, amount=6)
    assert [each.reason for each in harness.rejected()] == ["FingerprintMismatch"]
    assert await total(harness, send) == (3 if send is slack else 15)


@pytest.mark.parametrize(
    ("send", "other"),
    [
        (event_grid, {"eventType": "Microsoft.Storage.BlobDeleted", "data": {"url": "a"}}),
        (stripe, {"id": "evt_1", "type": "customer.created", "data": {"object": {"id": "cus_1"}}}),
        (stripe, {"id": "evt_1", "type": "balance.available", "data": {"object": {}}}),
        (github, {"hook_id": 1, "organization": {"login": "o"}}),
        (slack, {"event_id": "Ev1", "event": {"type": "team_join"}}),
        (slack, {"type": "app_rate_limited"}),
        (slack, {"type": "url_verification", "challenge": "c"}),
    ],
)
async def test_other_types_are_acknowledged(send, other):
    harness = harness_for(send)
    assert (await send(harness, 0, 0, other=other)).status_code == (200 if send is slack else 204)
    assert (await total(harness, send), harness.rejected()) == (0, [])


async def test_a_rejection_names_the_missing_partition_field():
    harness = harness_for(stripe)
    await stripe(harness, 0, 0, other={"type": "invoice.paid", "data": {"object": {"id": "in_1", "amount_paid": 1}}})
    assert ["'data.object.customer' is missing" in each.description for each in harness.rejected()] == [True]


@pytest.mark.parametrize(
    ("currency", "is_live", "amounts", "reasons"),
    [("usd", True, ["19.99"], []), ("jpy", True, [], ["Refused"]), ("usd", False, [], ["Refused"])],
)
async def test_only_a_live_invoice_in_dollars_is_credited(currency, is_live, amounts, reasons):
    harness = harness_for(stripe)
    invoice = {"id": "in_1", "customer": "a", "currency": currency, "amount_paid": 1999}
    await stripe(harness, 0, 0, other={"type": "invoice.paid", "livemode": is_live, "data": {"object": invoice}})

    assert [each["amount"] for each in await harness.documents("wallets")] == amounts
    assert [each.reason for each in harness.rejected()] == reasons


async def test_a_stripe_event_that_is_resent_on_day_30_is_a_duplicate():
    harness = harness_for(stripe)
    await stripe(harness, 0, 0)
    await harness.advance(timedelta(days=30))
    await stripe(harness, 0, 0)
    assert await total(harness, stripe) == 5


@pytest.mark.parametrize("send", [stripe, bank, github, slack])
async def test_a_late_event_and_a_late_copy_count_once(send):
    harness = harness_for(send)
    await send(harness, 1, 0)
    await harness.advance(timedelta(days=13))
    await send(harness, 0, 0)
    await send(harness, 1, 1)

    assert await total(harness, send) == (2 if send is slack else 10)
    assert harness.rejected() == []


async def test_a_late_notification_and_a_late_copy_count_once():
    harness = harness_for(graph)
    await graph(harness, "b")
    await harness.advance(timedelta(days=13))
    await graph(harness, "ab")
    assert await total(harness, graph) == 2


async def test_a_late_event_does_not_overwrite_a_newer_photo():
    harness = harness_for(event_grid)
    for n in (9, 16, 10):
        await event_grid(harness, n, 0, amount=n, url="a.jpg")
    assert await total(harness, event_grid) == 16


async def test_a_transfer_is_not_credited_again_after_its_marker_has_expired():
    harness = harness_for(bank)
    await bank(harness, 0, 0)
    await harness.advance(timedelta(days=365))
    await bank(harness, 0, 0)

    assert await total(harness, bank) == 5
    assert [rejected.reason for rejected in harness.rejected()] == ["AlreadyExists"]


async def test_a_push_of_3_mb_is_processed():
    harness = harness_for(github)
    await github(harness, 0, 0, amount=3, text="x" * 2**20)
    assert await total(harness, github) == 3


async def test_a_new_calendar_event_is_not_counted_as_a_mail():
    harness = harness_for(graph)
    await graph(harness, "a", kind="#Microsoft.Graph.Event")

    [rejected] = harness.rejected()
    assert "#microsoft.graph.event" in rejected.description
    assert await total(harness, graph) == 0


async def test_graph_notifications_count_once_in_any_batch_and_need_the_client_state():
    harness = harness_for(graph)
    assert (await harness.request("POST", "webhooks/graph?validationToken=a%20b")).body == b"a b"
    sent = [graph(harness, "ab"), graph(harness, "ab"), graph(harness, "bc"), graph(harness, "d", change="deleted")]
    sent += [graph(harness, "e", state="other"), graph(harness, "e", state=None), graph(harness, "")]
    assert [(await each).status_code for each in sent] == [202] * 4 + [401] * 3
    assert (await total(harness, graph), harness.rejected()) == (3, [])


@pytest.mark.parametrize(("fields", "kind"), [({"lifecycleEvent": "missed"}, "missed"), ({}, "unknown")])
async def test_a_graph_notification_without_a_change_is_rejected_without_its_secret(fields, kind):
    harness = harness_for(graph)
    notification = {"subscriptionId": "s", "clientState": "secret"} | fields
    await harness.request("POST", "webhooks/graph", {"value": [notification]})

    [rejected] = harness.rejected()
    [published] = harness.published("new-mail")
    assert repr(kind) in rejected.description
    assert b"secret" not in published.body


@pytest.mark.parametrize("send", [stripe, bank, github])
async def test_a_wrong_signature_does_not_use_up_the_id(send):
    harness = harness_for(send)
    assert (await send(harness, 0, 0, amount=6, secret=b"other")).status_code == 401
    assert (await send(harness, 0, 0)).status_code == 204
    assert (await total(harness, send), harness.rejected()) == (5, [])


@pytest.mark.parametrize("send", [bank, github])
async def test_a_missing_secret_makes_the_sender_retry(send):
    assert (await send(harness_for(send, settings={}), 0, 0)).status_code == 503


async def test_both_event_grid_validation_handshakes_succeed():
    harness = harness_for(event_grid)
    headers = {"WebHook-Request-Origin": "eventgrid.azure.net"}
    response = await harness.request("OPTIONS", "webhooks/photos", headers=headers)
    assert response.headers["WebHook-Allowed-Origin"] == "eventgrid.azure.net"
    body, headers = [{"data": {"validationCode": "c"}}], {"aeg-event-type": "SubscriptionValidation"}
    response = await harness.request("POST", "webhooks/photos", body, headers=headers)
    assert (response.status_code, response.json()) == (200, {"validationResponse": "c"})


async def test_a_custom_handshake_answers_the_challenge_and_reaches_no_handler():
    harness = harness_for(bank)
    response = await harness.request("POST", "webhooks/bank", headers={"X-Challenge": "c"})
    assert (response.status_code, response.body, await total(harness, bank)) == (200, b"c", 0)
