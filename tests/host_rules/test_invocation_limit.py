"""Tests that handlers end shortly before the host's `functionTimeout`."""

import json
import math

import pytest

from shared.host_rules.host_json import invocation_limit


@pytest.mark.parametrize(
    ("timeout", "seconds"),
    [
        (None, 1790),
        ("00:05:00", 290),
        ("00:01:00", 54),
        ("00:00:10", 9),
        ("02:00", 7190),
        ("1.00:00:00", 86_390),
        ("1:00:00:00", 86_390),
        ("1", 86_390),
        ("24:00:00", 24 * 86_400 - 10),
        ("-1", math.inf),
        ("-1.00:00:00", math.inf),
        ("soon", 1790),
    ],
)
def test_the_limit_leaves_time_before_the_hosts_timeout(tmp_path, timeout, seconds):
    (tmp_path / "host.json").write_text(json.dumps({"functionTimeout": timeout} if timeout else {}))
    assert invocation_limit({"FUNCTIONS_APPLICATION_DIRECTORY": str(tmp_path)}) == seconds


@pytest.mark.parametrize(("host", "seconds"), [("{}", 290), ('{"functionTimeout": "00:10:00"}', 590)])
def test_the_classic_consumption_plan_has_a_shorter_default(tmp_path, host, seconds):
    (tmp_path / "host.json").write_text(host)
    assert invocation_limit({"FUNCTIONS_APPLICATION_DIRECTORY": str(tmp_path), "WEBSITE_SKU": "Dynamic"}) == seconds


def test_an_app_setting_overrides_host_json(tmp_path):
    (tmp_path / "host.json").write_text('{"functionTimeout": "01:00:00"}')
    settings = {"FUNCTIONS_APPLICATION_DIRECTORY": str(tmp_path), "AzureFunctionsJobHost__functionTimeout": "00:10:00"}
    assert invocation_limit(settings) == 590
