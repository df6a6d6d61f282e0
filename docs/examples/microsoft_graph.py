"""Counts the new mails that Microsoft Graph reports for each subscription.

Graph begins with a challenge, which `handshake=` answers, and it expects each response within three seconds. It signs
nothing. Each notification instead repeats the secret `clientState` of your subscription, so put that value in the app
setting `GraphClientState`. The secret is part of the body, so it is also saved if a request is parked.

One request holds several notifications, so the first handler publishes each to a queue. The second handler then counts
each new mail once, whichever request it came in. A notification of another resource, such as a calendar event, is
dead-lettered with its type. So is one that reports no known change, such as the lifecycle notification `missed`.
"""

import hashlib
import hmac
from typing import Any

import azure.functions as func
from idempotent_consumers import UnitOfWork
from idempotent_consumers.app import IdempotentApp, graph_handshake

app = IdempotentApp(database="graph")
mailboxes = app.container("mailboxes", partition_key="/subscription")
new_mail = app.queue("new-mail")
client_state = app.setting("GraphClientState")


def has_client_state(request: func.HttpRequest) -> bool:
    try:
        states = [each["clientState"].encode() for each in request.get_json()["value"]]
    except (ValueError, KeyError, TypeError, AttributeError):
        return False
    expected = client_state.value.encode()
    return bool(states) and all(hmac.compare_digest(each, expected) for each in states)


@app.on_webhook(
    "webhooks/graph",
    container=mailboxes,
    partition=lambda _: "graph",
    identity=lambda delivery: hashlib.sha256(delivery.body).hexdigest(),
    publishes=[new_mail],
    handshake=graph_handshake,
    verify=has_client_state,
    status=202,
    auth_level=func.AuthLevel.ANONYMOUS,
)
async def split_notifications(notifications: dict[str, Any], work: UnitOfWork) -> None:
    for notification in notifications["value"]:
        change = notification.get("changeType")
        if change == "created":
            resource = notification["resourceData"]
            kind = resource.get("@odata.type", "unknown").lower()  # Graph's capitalisation varies.
            body = {"subscription": notification["subscriptionId"], "id": resource["id"]}
            work.publish(new_mail.message(body, subject=kind))
        elif change not in ("updated", "deleted"):
            without_secret = notification | {"clientState": None}
            work.publish(new_mail.message(without_secret, subject=notification.get("lifecycleEvent", "unknown")))


@app.on_queue(
    "new-mail",
    subject="#microsoft.graph.message",
    container=mailboxes,
    partition="subscription",
    identity=("subscription", "id"),
)
async def count_mail(_mail: dict[str, Any], work: UnitOfWork) -> None:
    mails = await work.get("mails") or {"id": "mails", "count": 0}
    work.upsert(mails | {"count": mails["count"] + 1})
