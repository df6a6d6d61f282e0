"""A subprocess that sends requests to checked routes in Microsoft's worker library, and prints their statuses as JSON.

`python -m tests.app.wiring.checks_in_worker FOLDER` takes an empty folder.
"""

import asyncio
import json
import os
import sys
import threading
from pathlib import Path
from unittest.mock import patch
from uuid import uuid4

import azure.functions as func

from local.host import wire
from local.host.worker import runtime
from shared.app import IdempotentApp

BLOCKING = ("caller_def", "verify_def", "once_def", "def_once")
"""The routes whose check is a `def`. The last one is a `def` function itself."""
AWAITING = ("caller_async", "verify_async", "once_async")
FORGETFUL = ("caller_forgetful", "verify_forgetful", "once_forgetful", "plain_async", "plain_def")
"""These routes' checks read without `await`."""
is_hanging = threading.Semaphore(0)
may_go_on = threading.Event()

app = IdempotentApp(database="shop")
teams = app.container("teams", partition_key="/team")


def user_of(request):
    user = request.headers["x-user"]
    if user == "slow":
        is_hanging.release()
        may_go_on.wait(50)
    if user == "bug":
        raise KeyError(user)
    return user


def blocking(request):
    user = user_of(request)
    return user if teams.store.read("t1", user) else None


async def awaiting(request):
    user = user_of(request)
    return user if await teams.store.read("t1", user) else None


async def forgetful(request):
    user = user_of(request)
    return user if teams.store.read("t1", user) is not None else None


def as_verdict(check):
    async def verify(request):
        return bool(await check(request))

    return (lambda request: bool(check(request))) if check is blocking else verify


def add_once(name, function, check):
    once = app.once(name, identity=lambda req: req.headers["idempotency-key"], caller=check, in_doubt="repeat")
    app.function_name(name)(app.route(name)(once(function)))


async def record(message: dict, work) -> None:
    work.upsert({"id": message["id"]})


for form, check in (("def", blocking), ("async", awaiting), ("forgetful", forgetful)):

    async def respond(req: func.HttpRequest) -> str:
        return "Done."

    options = {"container": teams, "partition": "team"}
    app.on_http(f"caller_{form}", function_name=f"caller_{form}", caller=check, **options)(record)
    webhook = {"function_name": f"verify_{form}", "identity": "id", "verify": as_verdict(check)}
    app.on_webhook(f"verify_{form}", **webhook, **options)(record)
    add_once(f"once_{form}", respond, check)


def respond_blocking(req: func.HttpRequest) -> str:
    return "Done."


add_once("def_once", respond_blocking, blocking)
app.on_http("join", function_name="join", container=teams, partition="team")(record)


@app.route("plain_async")
async def plain_async(req: func.HttpRequest) -> str:
    return await forgetful(req)


@app.route("plain_def")
def plain_def(req: func.HttpRequest) -> str:
    return asyncio.run(forgetful(req))


class Worker:
    def __init__(self, functions):
        self._functions = {function.name: function for function in functions}

    def post(self, route, user, id=None, **headers):
        """Return a task, as the worker has one for each request. Its result is the status."""
        return asyncio.create_task(self._post(route, id or f"{route}-{user}", {"x-user": user, **headers}))

    async def _post(self, route, id, headers):
        function = self._functions[route]
        (parameter,) = [each["name"] for each in map(json.loads, function.raw_bindings) if each["direction"] == "IN"]
        body = wire.TypedData(binary=json.dumps({"team": "t1", "id": id}).encode())
        http = wire.HttpData(body, {"idempotency-key": uuid4().hex, **headers}, "POST", f"http://127.0.0.1/api/{route}")

        result = await runtime.invoke(
            wire.Invoke("1", function.function_id, parameter, wire.TypedData(http=http), {}, "")
        )
        if result.error:
            return 500
        return result.returned.http.status if result.returned.http else 200


async def while_hanging(worker, route):
    """Return the status of a member's request beside a check that hangs, and of that request if it ends by itself."""
    may_go_on.clear()
    with patch("shared.transports.http_answers.ANSWER_SECONDS", 0.5):
        slow = worker.post(route, "slow")
        await asyncio.to_thread(is_hanging.acquire)

    beside = await worker.post(route, "ann")
    await asyncio.wait([slow], timeout=1 if "once" in route else 30)
    alone = slow.result() if slow.done() else None

    may_go_on.set()
    await slow
    return beside, alone


async def main(folder):
    indexed = await runtime.index(folder)
    assert isinstance(indexed, wire.Indexed), indexed
    worker = Worker(indexed.functions)
    await worker.post("join", "", "ann")

    report = {
        user: {route: await worker.post(route, user) for route in (*BLOCKING, *AWAITING, *FORGETFUL)}
        for user in ("ann", "eve", "bug")
    }
    report["hanging"] = {route: await while_hanging(worker, route) for route in BLOCKING[:3]}

    signed_in = {"x-ms-client-principal-id": "ann"}
    for setting in ("False", "True"):
        os.environ["WEBSITE_AUTH_ENABLED"] = setting
        report[setting] = {route: await worker.post(route, "ann", **signed_in) for route in (*BLOCKING, *AWAITING)}

    report["documents"] = sorted(document.id for document in await teams.store.find("t1", {}))
    await app.runtime.close()
    return report


if __name__ == "__main__":
    (app_folder,) = sys.argv[1:]
    sys.path.insert(0, app_folder)  # The working directory has the sample's function_app.py.
    Path(app_folder, "function_app.py").write_text("from __main__ import app\n")
    json.dump(asyncio.run(main(app_folder)), sys.stdout)
