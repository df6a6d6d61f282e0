"""An app with sessions and topics that does what a message's `do` property says, and writes down what it saw."""

import sys
from pathlib import Path

import azure.functions as func
import grpc

sys.path.append(str(Path(__file__).parents[1] / "app"))
from settlement_client import Settlement

from tests.support.recording import is_first, record, released, releasing

app = func.FunctionApp()
app.register_functions(releasing)


def write_down(message: func.ServiceBusMessage, context: func.Context, **more: object) -> None:
    record(
        function=context.function_name,
        session=message.session_id,
        body=message.get_body().decode(),
        delivery_count=message.delivery_count,
        lock_token=message.lock_token,
        **more,
    )


@app.service_bus_queue_trigger(
    arg_name="message",
    queue_name="steps",
    connection="Broker",
    is_sessions_enabled=True,
    auto_complete_messages=False,
    data_type=func.DataType.BINARY,
)
async def ordered(message: func.ServiceBusMessage, context: func.Context, settlement: Settlement) -> None:
    token, session = message.lock_token, message.session_id
    assert session is not None
    write_down(message, context)
    match message.application_properties.get("do"):
        case "leave-once" if is_first(f"{session}.{message.message_id}"):
            return
        case "raise" if message.delivery_count <= message.application_properties.get("until", 1_000):
            raise ValueError("no such step")
        case "hold":
            await released.wait()
        case "release":
            await settlement.for_session("ReleaseSession", session)
        case "renew":
            answer = await settlement.for_session("RenewSessionLock", session)
            write_down(message, context, answer=answer.hex())
        case "remember":
            before = await settlement.for_session("GetSessionState", session)
            await settlement.for_session("SetSessionState", session, b"step 1")
            after = await settlement.for_session("GetSessionState", session)
            write_down(message, context, states=[before.hex(), after.hex()])
        case "renew-message":
            await refused(message, context, settlement.call("RenewMessageLock", token))
        case "stranger":
            await refused(message, context, settlement.for_session("RenewSessionLock", "nobody"))
    await refused(message, context, settlement.call("Complete", token))


async def refused(message: func.ServiceBusMessage, context: func.Context, call: object) -> None:
    """Makes a call that may be refused, and writes down how."""
    try:
        await call  # type: ignore[misc]
    except grpc.aio.AioRpcError as error:
        write_down(message, context, code=error.code().name, details=error.details())


@app.service_bus_topic_trigger(
    arg_name="message", topic_name="news", subscription_name="%READERS%", connection="Broker"
)
async def heard(message: func.ServiceBusMessage, context: func.Context) -> None:
    write_down(message, context)


@app.service_bus_topic_trigger(
    arg_name="message", topic_name="news", subscription_name="followers", connection="Broker", is_sessions_enabled=True
)
async def followed(message: func.ServiceBusMessage, context: func.Context) -> None:
    write_down(message, context)
