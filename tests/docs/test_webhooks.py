"""Tests the handlers in docs/webhooks.md with duplicates and unwanted types in each sender's own format."""

import asyncio
import hmac
import json
from datetime import timedelta

import pytest

from shared.testing import Harness

from .pages import load
from .test_producers import COPIES, blob_event, totals


@pytest.fixture
def harness():
    secrets = dict.fromkeys(["StripeSecret", "GitHubSecret", "SlackSecret", "GraphClientState"], "secret")
    return Harness(load("webhooks.md").app, settings=secrets)


def event_grid(harness, n, copy, amount=5, other=None):
    return harness.request("POST", "events/blobs", [blob_event(n, copy, amount) | (other or {})])


def stripe(harness, n, copy, amount=5, secret=b"secret", other=None):
    data = {"object": {"id": f"in_{n}", "customer": "a", "amount_paid": amount, "hosted_invoice_url": f"/{copy}"}}
    body = json.dumps(other or {"id": f"evt_{n}_{copy}", "type": "invoice.paid", "data": data}).encode()
    now = int(harness.now.timestamp())
    signature = hmac.digest(secret, b"%d.%b" % (now, body), "sha256").hex()
    return harness.request("POST", "events/stripe", body, headers={"Stripe-Signature": f"t={now},v1={signature}"})


def github(harness, n, copy, amount=5, secret=b"secret", other=None, text=""):
    body = json.dumps(other or {"repository": {"full_name": "a"}, "commits": [{"message": text}] * amount}).encode()
    signature = "sha256=" + hmac.digest(secret, body, "sha256").hex()
    headers = {"X-GitHub-Delivery": f"d{n}", "X-GitHub-Event": "ping" if other else "push"}
    return harness.request("POST", "events/github", body, headers=headers | {"X-Hub-Signature-256": signature})


def slack(harness, n, copy, amount=5, secret=b"secret", other=None):
    event = {"type": "app_mention", "channel": "a", "text": str(amount)}
    body = json.dumps(other or {"event_id": f"Ev{n}", "event": event, "event_context": copy}).encode()
    now = int(harness.now.timestamp())
    signature = "v0=" + hmac.digest(secret, b"v0:%d:%b" % (now, body), "sha256").hex()
    headers = {"X-Slack-Request-Timestamp": str(now), "X-Slack-Signature": signature}
    return harness.request("POST", "events/slack", body, headers=headers)


def graph(harness, ids, state="secret", change="created"):
    common = {"subscriptionId": "s", "clientState": state, "changeType": change}
    return harness.request("POST", "events/graph", {"value": [common | {"resourceData": {"id": id}} for id in ids]})


@pytest.mark.parametrize("send", [event_grid, stripe, github, slack])
async def test_copies_count_once_and_a_reused_id_is_rejected(harness, send):
    await asyncio.gather(*(send(harness, n, copy) for n, copy in COPIES))
    assert harness.rejected() == []
    await send(harness, 0, 0, amount=6)
    assert [each.reason for each in harness.rejected()] == ["FingerprintMismatch"]
    assert await totals(harness) == [3 if send is slack else 15]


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
async def test_other_types_are_acknowledged(harness, send, other):
    assert (await send(harness, 0, 0, other=other)).status_code == (200 if send is slack else 204)
    assert (await totals(harness), harness.rejected()) == ([], [])


async def test_a_rejection_names_the_missing_partition_field(harness):
    await stripe(harness, 0, 0, other={"type": "invoice.paid", "data": {"object": {"id": "in_1", "amount_paid": 1}}})
    assert ["'data.object.customer' is missing" in each.description for each in harness.rejected()] == [True]


async def test_a_stripe_event_that_is_resent_on_day_30_is_a_duplicate(harness):
    await stripe(harness, 0, 0)
    await harness.advance(timedelta(days=30))
    await stripe(harness, 0, 0)
    assert await totals(harness) == [5]


async def test_a_push_of_3_mb_is_processed(harness):
    await github(harness, 0, 0, amount=3, text="x" * 2**20)
    assert await totals(harness) == [3]


async def test_graph_notifications_count_once_in_any_batch_and_need_the_client_state(harness):
    assert (await harness.request("POST", "events/graph?validationToken=a%20b")).body == b"a b"
    sent = [graph(harness, "ab"), graph(harness, "ab"), graph(harness, "bc"), graph(harness, "d", change="deleted")]
    sent += [graph(harness, "e", state="other"), graph(harness, "e", state=None), graph(harness, "")]
    assert [(await each).status_code for each in sent] == [202] * 4 + [401] * 3
    assert (await totals(harness), harness.rejected()) == ([3], [])


@pytest.mark.parametrize("send", [stripe, github])
async def test_a_wrong_signature_does_not_use_up_the_id(harness, send):
    assert (await send(harness, 0, 0, amount=6, secret=b"other")).status_code == 401
    assert (await send(harness, 0, 0)).status_code == 204
    assert ([each["value"] for each in await harness.documents("totals")], harness.rejected()) == ([5], [])


async def test_a_missing_secret_makes_the_sender_retry():
    assert (await github(Harness(load("webhooks.md").app), 0, 0)).status_code == 503


async def test_both_event_grid_validation_handshakes_succeed(harness):
    response = await harness.request(
        "OPTIONS", "events/blobs", headers={"WebHook-Request-Origin": "eventgrid.azure.net"}
    )
    assert response.headers["WebHook-Allowed-Origin"] == "eventgrid.azure.net"
    body, headers = [{"data": {"validationCode": "c"}}], {"aeg-event-type": "SubscriptionValidation"}
    response = await harness.request("POST", "events/blobs", body, headers=headers)
    assert (response.status_code, response.json()) == (200, {"validationResponse": "c"})


async def test_a_custom_handshake_answers_only_the_challenge(harness):
    response = await harness.request("POST", "events/weather", headers={"X-Challenge": "c"})
    assert (response.status_code, response.body, await totals(harness)) == (200, b"c", [])
    response = await harness.request("POST", "events/weather", {"station": "a"}, headers={"X-Id": "1"})
    assert (response.status_code, await totals(harness), harness.rejected()) == (204, [1], [])
