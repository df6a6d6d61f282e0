"""The local host loads an app, and refuses its routes and responses, as the real host does."""

import aiohttp
import pytest

from local.host.errors import HostError
from local.host.host import FunctionsHost

SOURCE = """
import os
from pathlib import Path
AT_IMPORT = Path("host.json").exists(), Path(os.environ["FUNCTIONS_APPLICATION_DIRECTORY"], "host.json").exists()
def add(name, route):
    def function(req: func.HttpRequest) -> func.HttpResponse:
        body = f"{name} {AT_IMPORT} {Path('host.json').exists()}"
        return func.HttpResponse(body, headers={"X-Echo": req.params.get("echo", "")})
    app.function_name(name)(app.route(route)(function))
"""


async def test_only_what_the_real_host_serves_is_served(make_app, caplog):
    routes = {"first": "orders", "second": "Orders/", "reserved": "Administrators", "clash": "r/{Req}"}
    routes |= {"page": "page/{number:int:min(1)=1}"}
    app = make_app(SOURCE + "".join(f"add{each}\n" for each in routes.items()))
    expected = {"orders?echo=é": 500, "administrators": 404, "r/1": 500, "page": 200, "page/2": 200, "page/0": 404}
    async with FunctionsHost.running(app) as host, aiohttp.ClientSession(host.url) as session:
        for path, status in expected.items():
            async with session.get(f"/api/{path}") as response:
                assert (path, response.status) == (path, status)
        async with session.get("/API/orders/") as response:
            assert await response.text() == "first (False, True) True"
    assert "second is not loaded: its route conflicts with that of first" in caplog.text
    assert "reserved is not loaded" in caplog.text


@pytest.mark.parametrize(
    ("source", "error", "words"),
    [
        ('add("files", "files/{p:path}")', HostError, "files.*no constraint 'path'"),
        ('add("slash", "/orders")', HostError, "slash.*cannot start with a slash"),
    ],
)
async def test_what_stops_the_app_in_azure_stops_it_locally(make_app, source, error, words):
    with pytest.raises(error, match=words):
        async with FunctionsHost.running(make_app(SOURCE + source)):
            pass


@pytest.mark.parametrize(
    ("schedule", "cause"),
    [
        ("0 0 6 * * 7", "'7' is not a valid weekday"),
        ("00:00:00", "never stop firing"),
        ("0 * * * * *", "AzureWebJobsStorage"),
    ],
)
async def test_a_timer_that_cannot_start_disables_only_its_function(make_app, schedule, cause):
    timer = f'add("ok", "ok")\n@app.timer_trigger("t", "{schedule}")\ndef tick(t: func.TimerRequest) -> None: ...'
    async with FunctionsHost.running(make_app(SOURCE + timer)) as host:
        assert cause in host.status().skipped["tick"]


async def test_an_app_that_needs_its_folder_during_import_runs_with_a_warning(make_app, caplog):
    async with FunctionsHost.running(make_app(SOURCE + 'open("host.json").close()\nadd("ok", "ok")')) as host:
        assert host.status().skipped == {}
    assert "Path(__file__)" in caplog.text
