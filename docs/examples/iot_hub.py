"""Consumes the telemetry of IoT Hub's devices.

Route the messages to your own event hub, because a parked event cannot be resubmitted to IoT Hub's built-in endpoint.

Devices and their modules choose their own message ids, so the identity includes the device, and the module if a module
sent the message. A sender must not reuse ids after a restart. Many set no id, and `keyless=True` then uses the event's
position in the hub. That recognises an event that is read twice, but not one that the device sent twice.
"""

from idempotent_consumers import Delivery, SystemProperty, UnitOfWork
from idempotent_consumers.app import IdempotentApp
from pydantic import BaseModel

app = IdempotentApp(database="shop")
meters = app.container("meters", partition_key="/deviceId")
device = SystemProperty("iothub-connection-device-id")


class Reading(BaseModel):
    """IoT Hub gives all telemetry one type, so only this model rejects the messages of other sensors."""

    pulses: int


def identity_of(delivery: Delivery) -> tuple[object, ...]:
    module = delivery.system_properties.get("iothub-connection-module-id")
    if module:
        return device(delivery), module, delivery.message_id
    return device(delivery), delivery.message_id


@app.on_event_hub(
    "telemetry",
    subject_from=SystemProperty("iothub-message-source"),
    subject="Telemetry",
    ignore=["*Events"],  # such as twinChangeEvents and deviceLifecycleEvents
    container=meters,
    partition=device,
    identity=identity_of,
    keyless=True,
    timeout=20,
)
async def add_reading(reading: Reading, work: UnitOfWork) -> None:
    total = await work.get("total") or {"id": "total", "pulses": 0}
    work.upsert(total | {"pulses": total["pulses"] + reading.pulses})
