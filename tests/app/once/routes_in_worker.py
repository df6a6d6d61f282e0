"""A subprocess that sends requests to an app of route_apps.py in Microsoft's worker library, and prints the answers.

`python -m tests.app.once.routes_in_worker APP FOLDER` takes `plain` or `streams`, and an empty folder.
"""

import asyncio
import json
import sys
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import parse_qsl
from uuid import uuid4

import httpx

from local.host import wire
from local.host.worker import runtime

from . import route_apps


@dataclass(frozen=True)
class Sent:
    key: str
    token: str = "ann.1"
    method: str = "POST"
    wallet: str = "w1"
    query: str = "reason=broken&code=1"
    body: bytes = b'{"cents": 500}'
    is_chunked: bool = False

    @property
    def headers(self):
        token = {"authorization": self.token} if self.token else {}
        return {"idempotency-key": self.key, "content-type": "application/json", **token}

    async def chunks(self):
        """The end arrives late, so that the function has to wait for it."""
        yield self.body[:3]
        await asyncio.sleep(0.05)
        yield self.body[3:]


COPIES = {
    "first": {},
    "retry": {},
    "refreshed token": {"token": "ann.2"},
    "rotated function key": {"query": "code=2&reason=broken"},
    "reformatted body": {"body": b'{ "cents":500 }'},
    "chunked retry": {"is_chunked": True},
    "another user": {"token": "bob.1"},
    "no token": {"token": ""},
    "revoked token": {"token": "ann.0"},
    "refused user": {"token": "banned.1"},
    "another method": {"method": "PUT"},
    "another path": {"wallet": "w2"},
    "another query": {"query": "reason=late&code=1"},
    "no query": {"query": ""},
    "another body": {"body": b'{"cents": 700}'},
    "another chunked body": {"body": b'{"cents": 700}', "is_chunked": True},
    "last retry": {},
}


class Host:
    def __init__(self, indexed, client):
        self.functions = {each.name: each for each in indexed.functions}
        self.streams_url = indexed.capabilities.get("HttpUri")
        self.client = client

    async def send(self, route, sent):
        """Return the response's status and body. Only HTTP streams get a body in chunks."""
        invocation_id = uuid4().hex
        target = f"/api/{route}/{sent.wallet}?{sent.query}"
        invocation = asyncio.create_task(runtime.invoke(self._invocation(invocation_id, route, target, sent)))

        if not self.streams_url:
            result = await invocation
            assert not result.error, result.stack_trace
            response = result.returned.http
            return int(response.status), json.loads(response.body.binary or response.body.string)

        headers = {**sent.headers, "x-ms-invocation-id": invocation_id}
        content = sent.chunks() if sent.is_chunked else sent.body
        response = await self.client.request(sent.method, self.streams_url + target, headers=headers, content=content)
        assert not (await invocation).error, invocation.result().stack_trace
        return response.status_code, response.json()

    def _invocation(self, invocation_id, route, target, sent):
        function = self.functions.get(route) or self.functions["web"]
        headers = {**sent.headers, "content-length": str(len(sent.body))}
        body = wire.TypedData(binary=b"" if self.streams_url else sent.body)
        query = dict(parse_qsl(sent.query))
        request = wire.HttpData(body, headers, sent.method, f"http://127.0.0.1{target}", {"wallet": sent.wallet}, query)
        return wire.Invoke(invocation_id, function.function_id, "req", wire.TypedData(http=request), {}, "")

    async def started(self):
        while self.streams_url:
            with suppress(OSError):
                _, writer = await asyncio.open_connection("127.0.0.1", httpx.URL(self.streams_url).port)
                writer.close()
                return
            await asyncio.sleep(0.05)


async def answers_of(host, route):
    route_apps.runs.clear()
    first = Sent(uuid4().hex)
    answers = {name: await host.send(route, replace(first, **changes)) for name, changes in COPIES.items()}
    answers["runs"] = len(route_apps.runs)
    answers["new and chunked"] = await host.send(route, Sent(uuid4().hex, is_chunked=True))
    return answers


async def main(name, folder):
    indexed = await runtime.index(folder)
    assert isinstance(indexed, wire.Indexed), indexed
    route_apps.revoked.add("ann.0")

    async with httpx.AsyncClient(trust_env=False, timeout=30) as client:
        host = Host(indexed, client)
        await host.started()
        routes = [f"{framework}_{kind}" for framework in route_apps.FRAMEWORKS[name] for kind in route_apps.KINDS]
        return {route: await answers_of(host, route) for route in routes}


if __name__ == "__main__":
    app_name, app_folder = sys.argv[1:]
    sys.path.insert(0, app_folder)  # The working directory has the sample's function_app.py.
    script = f"from tests.app.once import route_apps\n\napp = route_apps.{app_name}()\n"
    Path(app_folder, "function_app.py").write_text(script)

    report, sys.stdout = sys.stdout, sys.stderr  # The web server of HTTP streams logs each request.
    json.dump(asyncio.run(main(app_name, app_folder)), report)
