"""An HTTP proxy in front of the local Cosmos DB, for behaviour that its faults cannot produce."""

from contextlib import asynccontextmanager

import aiohttp
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from yarl import URL


@asynccontextmanager
async def cosmos_proxy(cosmos, intercept):
    """Start the proxy and yield a connection string that points to it.

    `intercept(request, forward)` returns each response. It can await `forward(headers)` to get the database's.
    """

    async def handle(request):
        async def forward(headers):
            url = URL(cosmos.endpoint + request.raw_path[1:], encoded=True)
            async with session.request(request.method, url, headers=headers, data=await request.read()) as response:
                kept = response.headers.copy()
                kept.popall("Content-Length", None)
                return web.Response(status=response.status, headers=kept, body=await response.read() or None)

        return await intercept(request, forward)

    async with aiohttp.ClientSession() as session, RawTestServer(handle) as server:
        yield f"AccountEndpoint={server.make_url('/')};AccountKey={cosmos.key};"
