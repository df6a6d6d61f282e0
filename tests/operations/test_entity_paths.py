"""Tests what `status` and `doctor` say about a connection string that is limited to one entity."""

import json

import pytest

from shared.operations.environment.entity_paths import limit_of

LIMIT = limit_of("ServiceBusConnection")


@pytest.mark.parametrize("path", ["bookings", "hidden"])
async def test_the_commands_name_the_setting_and_not_its_value(hotel, path):
    hotel.cli.settings["ServiceBusConnection"] = f"{hotel.bus.connection_string.rstrip(';')};EntityPath={path}"
    status = await hotel.cli.json("status", code=3)
    assert status["error"].count(LIMIT) == 1
    doctor = await hotel.cli.json("doctor", code=1)
    [finding] = [each for each in doctor["checks"] if each["check"] == "ServiceBusConnection covers its entities"]
    assert (finding["verdict"], finding["detail"].startswith(LIMIT)) == ("failed", True)
    assert "hidden" not in json.dumps([status, doctor])
