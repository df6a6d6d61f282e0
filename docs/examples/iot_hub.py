"""Consumes the telemetry of IoT Hub's devices.

Route the messages to your own event hub, because a parked event cannot be resubmitted to IoT Hub's built-in endpoint.

Devices choose their own message ids, so the identity includes the device. A device must not reuse ids after a restart.
Many set no id, and `keyless=True` then uses the event's position in the hub. That recognises an event that is read
twice, but not one that the device sent twice.
"""

from typing import Any

from idempotent_consumers import SystemProperty, UnitOfWork
from idempotent_consumers.app import IdempotentApp

app = IdempotentApp(database="shop", strict=True)
meters = app.container("meters", partition_key="/deviceId")
device = SystemProperty("iothub-connection-device-id")


@app.on_event_hub(
    "telemetry",
    subject_from=SystemProperty("iothub-message-source"),
    subject="Telemetry",
    ignore=["*Events"],  # such as twinChangeEvents and deviceLifecycleEvents
    container=meters,
    partition=device,
    identity=(device, SystemProperty("message-id")),
    keyless=True,
    timeout=20,
)
async def add_reading(reading: dict[str, Any], work: UnitOfWork) -> None:
    total = await work.get("total") or {"id": "total", "pulses": 0}
    work.upsert(total | {"pulses": total["pulses"] + reading["pulses"]})
