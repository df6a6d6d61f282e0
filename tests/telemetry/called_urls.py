"""A subprocess that calls a provider with each HTTP client under the real Azure Monitor distro.

It prints what the distro has exported, as JSON. One local server stands for both the provider and Application Insights.
"""

import asyncio
import gzip
import json
import logging
import sys
import threading
import urllib.request
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from azure.monitor.opentelemetry import configure_azure_monitor
from opentelemetry import _logs, trace

exported = []
called = []


class Service(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        exported.append((gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body).decode())
        self._answer(200, b'{"itemsReceived": 1, "itemsAccepted": 1, "errors": []}')

    def do_GET(self):
        called.append(self.path)
        if not self.path.startswith("/dropped"):
            self._answer(302 if self.path.startswith("/moved") else 200, b"")

    def _answer(self, status, body):
        self.send_response(status)
        self.send_header("Location", "/?key=SECRET")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_): ...


def call_provider(base):
    # The distro must come first, as it does in the worker.
    import aiohttp
    import httpx
    import requests
    import urllib3

    from shared.app import IdempotentApp

    # The suite has no certificates, which httpx would load even for plain HTTP.
    async def with_async_httpx(url):
        async with httpx.AsyncClient(trust_env=False) as client:
            await client.get(url)

    async def with_aiohttp(url):
        async with aiohttp.ClientSession() as session:
            await session.get(url)

    clients = {
        "httpx": lambda url: httpx.get(url, trust_env=False),
        "async-httpx": lambda url: asyncio.run(with_async_httpx(url)),
        "aiohttp": lambda url: asyncio.run(with_aiohttp(url)),
        "requests": lambda url: requests.get(url, timeout=10),
        "urllib3": lambda url: urllib3.request("GET", url),
        "urllib": urllib.request.urlopen,
    }

    IdempotentApp()
    for name, get in clients.items():
        get(f"{base}/{name}?key=SECRET")
        for path in ("moved", "dropped"):
            with suppress(Exception):
                get(f"{base}/{path}?key=SECRET")


if __name__ == "__main__":
    server = ThreadingHTTPServer(("127.0.0.1", 0), Service)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    address = f"http://127.0.0.1:{server.server_port}"

    logging.getLogger().setLevel(logging.INFO)
    configure_azure_monitor(
        connection_string=f"InstrumentationKey=00000000-0000-4000-8000-000000000001;IngestionEndpoint={address}/",
        enable_live_metrics=False,
        disable_offline_storage=True,
    )
    call_provider(address)

    logging.getLogger("app").warning("A log record.")
    trace.get_tracer("app").start_span("A span.").end()
    trace.get_tracer_provider().force_flush()
    _logs.get_logger_provider().force_flush()
    json.dump({"exported": "".join(exported), "calls": len(called)}, sys.stdout)
