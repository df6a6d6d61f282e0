"""Removes fixed costs from each connection of the asynchronous AMQP clients. The frames on the wire do not change.

The host opens a connection for every session, partition and worker restart. For each, the Python SDKs load the CA
bundle even without TLS, sleep 50 ms after every handshake frame, and wait up to a second to close. None of this has a
public setting. The worker, where the app runs, keeps the SDKs as they are.
"""

import asyncio
from functools import cache
from importlib import import_module
from typing import Any

from .sdk_messages import keep_encoded

_TESTED = {"azure.servicebus": "7.15.", "azure.eventhub": "5.15."}
"""The patches use private methods, so other versions are left as they are."""


@cache
def apply() -> None:
    """Patch the Service Bus and Event Hubs SDKs, once in this process."""
    keep_encoded()
    for sdk, version in _TESTED.items():
        if not import_module(sdk).__version__.startswith(version):
            continue
        _skip_unused_certificates(import_module(f"{sdk}._pyamqp.aio._transport_async").AsyncTransport)
        client = import_module(f"{sdk}._pyamqp.aio._client_async").AMQPClientAsync
        _open_without_pauses(client)
        _close_without_pause(client)


def _skip_unused_certificates(transport: Any) -> None:
    original = transport._build_ssl_opts

    def build(self: Any, options: object) -> object:
        return original(self, options) if self._use_tls else options

    transport._build_ssl_opts = build


def _open_without_pauses(client: Any) -> None:
    original = client.client_ready_async

    async def ready(self: Any) -> bool:
        """The original reads one frame a call, and its callers sleep in between. Continue while frames arrive."""
        while True:
            before = _last_frame_time(self)
            if await original(self):
                return True
            if self._shutdown or _last_frame_time(self) == before:
                return False

    client.client_ready_async = ready


def _last_frame_time(client: Any) -> float | None:
    return getattr(client._connection, "_last_frame_received_time", None)


def _close_without_pause(client: Any) -> None:
    original = client.close_async

    async def close(self: Any) -> None:
        """The original waits for the keep-alive task to wake up and notice."""
        keep_alive: asyncio.Task[None] | None = self._keep_alive_thread
        self._keep_alive_thread = None
        if keep_alive:
            keep_alive.cancel()
        await original(self)

    client.close_async = close
