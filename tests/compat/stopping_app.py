"""A test app for the formats since 0.12.0: a `once` function that stops its keys, and has a Service Bus trigger.

It must import nothing from the tests, because it is also run with a release's code to record the test data.
"""

import asyncio
from datetime import timedelta

import azure.functions as func
from azure.functions.servicebus import ServiceBusMessage

from shared.app import IdempotentApp

RETENTION = timedelta(days=28)
ADDRESSES = {"to": "finance", "reply_to": "replies", "reply_to_session_id": "clerk-1"}


def create_app(*, crashes=False):
    """Return the app and its function, whose result is the id of the message for which it has run."""
    app = IdempotentApp(database="retail")

    # The key differs from the message id, so a parked row's own id cannot stand in for that.
    @app.once("refund", identity=lambda message: f"refund/{message.message_id}", in_doubt="stop", retention=RETENTION)
    async def refund(message: func.ServiceBusMessage) -> str:
        if crashes:
            raise asyncio.CancelledError
        return message.message_id

    app.service_bus_queue_trigger("message", "ServiceBusConnection", "refunds", data_type="binary")(refund)
    return app, refund


app, refund = create_app()


def request(message_id, properties=None, **fields):
    return ServiceBusMessage(
        message_id=message_id, body=b"{}", application_properties=properties or {}, user_properties={}, **fields
    )
