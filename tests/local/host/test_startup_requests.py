"""Tests that a host which has not indexed the app yet does not claim that a function is missing."""

import asyncio

import aiohttp
import pytest

from local.host import web
from local.host.clock import Clock


@pytest.mark.parametrize("path", ["/api/orders", "/admin/functions/hourly", "/_local/timers/run"])
@pytest.mark.parametrize(("end", "expected"), [("indexed", 404), ("stopped", 503), ("timeout", 503), ("Error", 503)])
async def test_a_request_waits_for_the_app(path, end, expected, monkeypatch):
    arrived = asyncio.Event()

    def status():
        arrived.set()
        return web.Status("Error" if end == "Error" else "Starting", web.WorkerStatus(None, 0), (), 0, None)

    async def post():
        async with aiohttp.request("POST", url + path, json={"function": "hourly"}) as response:
            return response.status

    if end == "timeout":
        monkeypatch.setattr(web, "STARTUP_SECONDS", 0)
    server = web.WebServer(None, Clock(), status)
    url = await server.start(0)
    try:
        request = asyncio.create_task(post())
        await asyncio.wait_for(arrived.wait(), 30)
        if end == "indexed":
            server.serve([], "api", web.Controls())
        elif end == "stopped":
            await server.stop()
        assert await request == expected
    finally:
        await server.stop()
