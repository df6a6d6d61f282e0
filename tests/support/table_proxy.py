"""An HTTP proxy in front of Azurite's Table service, with which tests fail, delay or alter requests."""

import re
from contextlib import asynccontextmanager

import aiohttp
from aiohttp import web
from yarl import URL


@asynccontextmanager
async def table_proxy(storage, intercept, *, whole_request=False):
    """Start the proxy and yield a connection string that points to it.

    `intercept(body, forward)` is called for each request and returns the response. It can await `forward()` to get
    Azurite's response. With `whole_request`, it receives the request in place of the body.
    """
    origin = re.search(r"TableEndpoint=(http://[^/]+)", storage)[1]

    async def handle(request):
        body = await request.read()

        async def forward():
            url = URL(origin + request.raw_path, encoded=True)
            options = {"headers": request.headers, "data": body or None, "skip_auto_headers": ["Content-Type"]}
            async with session.request(request.method, url, **options) as response:
                headers = response.headers.copy()
                headers.popall("Transfer-Encoding", None)
                return web.Response(status=response.status, headers=headers, body=await response.read())

        return await intercept(request if whole_request else body, forward)

    async with aiohttp.ClientSession() as session:
        runner = web.ServerRunner(web.Server(handle, handler_cancellation=True), shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        try:
            yield storage.replace(origin, f"http://127.0.0.1:{runner.addresses[0][1]}")
        finally:
            await runner.cleanup()
