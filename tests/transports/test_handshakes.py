"""A webhook answers its sender's handshake and notices, with the status that the sender expects."""

import hmac
import json
from urllib.parse import quote

import pytest

from shared.app import DeclarationError, IdempotentApp, SlackSignature, graph_handshake
from shared.idempotency import BodyField, UnitOfWork
from shared.testing import Harness

TEXT = "<script>a + b & é</script>"
CHALLENGE = {"type": "url_verification", "challenge": TEXT}
DELETION = {"aeg-event-type": "SubscriptionDeletion"}


def webhook(options):
    app = IdempotentApp(database="d", strict=True)
    container = app.container("events", partition_key="/p")

    @app.on_webhook("hook", container=container, partition="p", identity=BodyField("id"), **options(app))
    async def handler(event: dict, work: UnitOfWork) -> None:
        work.create({"id": event["id"]})

    return Harness(app, settings={"Secret": "secret"})


def slack(app):
    signature = SlackSignature(app.setting("Secret"))
    return {"verify": signature, "handshake": signature.handshake, "status": 200}


def signed(harness, body, secret=b"secret", age=0):
    body, at = body if isinstance(body, bytes) else json.dumps(body).encode(), int(harness.now.timestamp()) - age
    signature = hmac.digest(secret, b"v0:%d:%b" % (at, body), "sha256").hex()
    headers = {"X-Slack-Request-Timestamp": str(at), "X-Slack-Signature": f"v0={signature}"}
    return harness.request("POST", "hook", body, headers=headers)


def assert_echoed(response):
    headers = {name.lower(): value for name, value in response.headers.items()}
    assert (response.status_code, response.body.decode()) == (200, TEXT)
    assert (headers["content-type"], headers["x-content-type-options"]) == ("text/plain; charset=utf-8", "nosniff")


async def test_graphs_unsigned_token_is_echoed_but_cannot_carry_an_event_past_verify():
    harness, event = webhook(lambda _: {"handshake": graph_handshake, "verify": lambda _: False}), {"id": "1", "p": "a"}
    assert_echoed(await harness.request("POST", f"hook?validationToken={quote(TEXT)}"))
    assert_echoed(await harness.request("POST", f"hook?validationToken={quote(TEXT)}", event))
    assert (await harness.request("POST", "hook", event)).status_code == 401
    assert (await harness.documents("events"), harness.rejected()) == ([], [])


async def test_slacks_challenge_is_echoed_only_if_it_is_signed_and_recent():
    harness = webhook(slack)
    assert_echoed(await signed(harness, CHALLENGE))
    assert (await signed(harness, CHALLENGE, secret=b"other")).status_code == 401
    assert (await signed(harness, CHALLENGE, age=301)).status_code == 401
    assert (await harness.request("POST", "hook", CHALLENGE)).status_code == 401
    assert harness.rejected() == []


async def test_processed_duplicate_and_parked_events_get_the_chosen_status():
    harness, event = webhook(slack), {"id": "1", "p": "a", "text": "url_verification"}
    assert [(await signed(harness, each)).status_code for each in (event, event, b"url_verification")] == [200] * 3
    assert (len(await harness.documents("events")), len(harness.rejected())) == (1, 1)


async def test_event_grids_deletion_notice_is_acknowledged_after_verify(caplog):
    harness = webhook(lambda _: {"verify": lambda request: "x-ok" in request.headers})
    notice = [{"id": "1", "eventType": "Microsoft.EventGrid.SubscriptionDeletedEvent", "eventTime": "", "data": {}}]
    assert (await harness.request("POST", "hook", notice, headers=DELETION)).status_code == 401
    assert (await harness.request("POST", "hook", notice, headers=DELETION | {"x-ok": "1"})).status_code == 204
    assert (harness.rejected(), caplog.text.count("was deleted")) == ([], 1)


async def test_a_handshake_that_returns_no_response_is_explained():
    async def handshake(request):
        return "token"

    with pytest.raises(TypeError, match="HttpResponse or None"):
        await webhook(lambda _: {"handshake": handshake}).request("POST", "hook")


@pytest.mark.parametrize("options", [{"handshake": "graph"}, {"handshake": SlackSignature}, {"status": 302}])
def test_an_unusable_option_fails_at_import(options):
    with pytest.raises(DeclarationError, match=f"{next(iter(options))}="):
        webhook(lambda _: options)
