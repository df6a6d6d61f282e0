"""The library and the local host each parse routes and schedules. Both must agree with .NET, and with each other.

dotnet_grammars.json was recorded from ASP.NET Core 8's `Route`, NCrontab 3.3.3 and .NET 8's `TimeSpan.TryParse`.
"""

import json
import random
from pathlib import Path

import pytest

from local.host.errors import HostError
from local.host.listeners.http_routes import RouteTemplate
from local.host.timers import schedule as local
from shared.host_rules.routes import InvalidRoute, route_parameters
from shared.host_rules.schedules import InvalidSchedule, parse_schedule
from shared.testing.route_constraints import satisfies

DOTNET = json.loads(Path(__file__).with_name("dotnet_grammars.json").read_text(encoding="utf-8"))


def parsed(parse, text):
    try:
        return parse(text)
    except (InvalidRoute, InvalidSchedule, HostError):
        return None


@pytest.mark.parametrize("parse", [route_parameters, RouteTemplate.parse])
def test_routes_are_accepted_as_by_dotnet(parse):
    assert {route: parsed(parse, route) is not None for route in DOTNET["routes"]} == DOTNET["routes"]


@pytest.mark.parametrize(("constraint", "accepted"), DOTNET["constraints"].items())
def test_constraints_accept_the_same_values_as_in_dotnet(constraint, accepted):
    route = f"{{x:{constraint}}}"
    assert [each for each in DOTNET["values"] if satisfies(route, {"x": each})] == accepted
    assert [each for each in DOTNET["values"] if RouteTemplate.parse(route).match(f"/{each}")] == accepted


@pytest.mark.parametrize(("route", "path", "values"), DOTNET["matches"])
def test_the_local_host_matches_paths_as_dotnet_does(route, path, values):
    assert RouteTemplate.parse(route).match(path) == values


@pytest.mark.parametrize("parse", [parse_schedule, local.parse_schedule])
def test_schedules_are_accepted_as_by_dotnet(parse):
    expected = {text: reading is not None for text, reading in DOTNET["schedules"].items()}
    assert {text: parsed(parse, text) is not None for text in expected} == expected


def test_the_local_host_reads_intervals_as_dotnet_does():
    expected = {text: seconds for text, seconds in DOTNET["schedules"].items() if isinstance(seconds, float)}
    found = {text: local.parse_schedule(text).interval.total_seconds() for text in expected}
    assert found == pytest.approx(expected, abs=1e-6)


def test_both_parsers_agree_on_random_routes():
    rng = random.Random(1)  # noqa: S311
    pieces = [*"///a.?{}~", "{{", "}}", "{x}", "{y?}", "{*z}", "{w=1}", "{v:int}", "{u", ":min(1)", ":regex(a:)", ":b"]
    routes = ["".join(rng.choices(pieces, k=rng.randint(1, 6))) for _ in range(3000)]
    accepted = [each for each in routes if parsed(route_parameters, each) is not None]
    assert accepted == [each for each in routes if parsed(RouteTemplate.parse, each)]
    assert 300 < len(accepted) < 2700


def test_both_parsers_agree_on_random_schedules():
    rng = random.Random(1)  # noqa: S311
    fields = ["*"] * 15 + [
        "0",
        "5",
        "7",
        "24",
        "60",
        "1-5",
        "5-1",
        "*/2",
        "1/2",
        "1,2",
        "0-59",
        "mon",
        "Jan",
        "?",
        "1-",
    ]
    texts = [" ".join(rng.choices(fields, k=rng.choice([5, 6, 6]))) for _ in range(1000)]
    texts += ["1" + "".join(rng.choices([*"::::.", "0", "3", "24", "59"], k=rng.randint(0, 7))) for _ in range(1000)]
    monitored = [
        {text: schedule.is_monitored for text in texts if (schedule := parsed(parse, text))}
        for parse in (parse_schedule, local.parse_schedule)
    ]
    assert monitored[0] == monitored[1]
    assert set(monitored[0].values()) == {True, False}
