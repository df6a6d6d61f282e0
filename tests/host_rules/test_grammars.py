"""Routes and schedules must be read as .NET reads them.

dotnet_grammars.json was recorded from ASP.NET Core 8's `Route`, NCrontab 3.3.3 and .NET 8's `TimeSpan.TryParse`.
"""

import json
from contextlib import nullcontext
from pathlib import Path

import pytest

from shared import Delivery
from shared.app import IdempotentApp
from shared.host_rules.routes import InvalidRoute, parse_template
from shared.host_rules.schedules import Cron, InvalidSchedule, parse_schedule, parse_time_span
from shared.testing import Harness

DOTNET = json.loads(Path(__file__).with_name("dotnet_grammars.json").read_text(encoding="utf-8"))


@pytest.mark.parametrize(("route", "is_valid"), DOTNET["routes"].items())
def test_routes_are_accepted_as_by_dotnet(route, is_valid):
    with nullcontext() if is_valid else pytest.raises(InvalidRoute):
        assert parse_template(route)


@pytest.mark.parametrize(("constraint", "accepted"), DOTNET["constraints"].items())
def test_constraints_accept_the_same_values_as_in_dotnet(constraint, accepted):
    template = parse_template(f"{{x:{constraint}}}")
    assert [each for each in DOTNET["values"] if template.match(f"/{each}")] == accepted


@pytest.mark.parametrize(("route", "path", "values"), DOTNET["matches"])
def test_paths_match_as_in_dotnet(route, path, values):
    assert parse_template(route).match(path) == values


async def route_values_in_harness(route, path):
    """Return the route values that a consumer receives, or None if `Harness` finds no route."""
    app = IdempotentApp(database="bank")
    received = {}

    def partition(delivery: Delivery) -> str:
        received.update(delivery.properties)
        return "a"

    @app.on_http(route, name="echo", container=app.container("accounts", partition_key="/account"), partition=partition)
    async def echo(message: dict, work): ...

    try:
        response = await Harness(app).request("POST", path, {})
    except LookupError:
        return None
    assert response.status_code < 300
    return received


@pytest.mark.parametrize(("route", "path", "values"), DOTNET["matches"])
async def test_harness_matches_paths_as_dotnet_does(route, path, values):
    assert await route_values_in_harness(route, path) == values


@pytest.mark.parametrize(
    ("route", "path", "values"),
    [
        ("a/{x}", "api/a/b%2520", {"x": "b%20"}),
        ("a/{x}", "api/a/b%2Fc", None),
        ("a/{x}/{y}", "api/a/b%2fc", {"x": "b", "y": "c"}),
        ("a/{x:length(3)}", "a/b%20c", {"x": "b c"}),
        ("a/{x:nonfile}", "a/b%0Ac", {"x": "b\nc"}),
        ("api/{x}", "/api/1", {"x": "1"}),
    ],
)
async def test_harness_decodes_values_once_and_takes_a_path_with_or_without_the_prefix(route, path, values):
    assert await route_values_in_harness(route, path) == values


@pytest.mark.parametrize(("text", "reading"), DOTNET["schedules"].items())
def test_schedules_are_read_as_by_dotnet(text, reading):
    if reading is None:
        assert parse_time_span(text) is None
        with pytest.raises(InvalidSchedule):
            parse_schedule(text)
    elif reading == "cron":
        assert isinstance(parse_schedule(text), Cron)
    else:
        assert parse_schedule(text).seconds == parse_time_span(text).seconds == pytest.approx(reading, abs=1e-7)
