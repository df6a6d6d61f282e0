"""Counts how often a Slack app is mentioned in each channel.

Put the Slack app's signing secret in the app setting `SlackSecret`. Slack begins with a signed challenge, which
`handshake=` checks and answers, and it expects each response within three seconds.

Slack wraps each event in an envelope that can differ between copies, so only the inner `event` is compared.
"""

import json
from typing import Any

import azure.functions as func
from idempotent_consumers import BodyField, Delivery, Include, UnitOfWork
from idempotent_consumers.app import IdempotentApp, SlackSignature

app = IdempotentApp(database="slack")
channels = app.container("channels", partition_key="/channel")
signature = SlackSignature(app.setting("SlackSecret"))


def event_type(delivery: Delivery) -> object:
    body = json.loads(delivery.body)
    return body.get("event", body).get("type")  # A notice such as app_rate_limited has no event.


@app.on_webhook(
    "webhooks/slack",
    subject_from=event_type,
    subject="app_mention",
    ignore=["*"],
    container=channels,
    partition="event.channel",
    identity=BodyField("event_id"),
    fingerprint=Include("event"),
    handshake=signature.handshake,
    verify=signature,
    status=200,
    auth_level=func.AuthLevel.ANONYMOUS,
)
async def count_mention(_envelope: dict[str, Any], work: UnitOfWork) -> None:
    mentions = await work.get("mentions") or {"id": "mentions", "count": 0}
    work.upsert(mentions | {"count": mentions["count"] + 1})
