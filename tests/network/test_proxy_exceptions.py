"""Checks that commands and local tools bypass a proxy for local services, and only for those."""

import os
from unittest.mock import patch
from urllib.request import proxy_bypass_environment

import pytest

from shared.operations.platforms import bypass_proxy_for_loopback, proxy_exceptions
from tests.support.dev import ROOT, running_dev, start
from tests.support.proxy import refusing_proxy, without_proxy_variables
from tests.support.terminal import run_in

PROXY = "http://proxy.invalid"
LOCAL = "127.0.0.1,localhost"


@pytest.mark.parametrize("proxy", ["http_proxy", "HTTPS_PROXY", "Https_Proxy", "ALL_PROXY", "grpc_proxy"])
@pytest.mark.parametrize(
    ("own", "lower", "upper"),
    [
        ({}, LOCAL, LOCAL),
        ({"no_proxy": ""}, LOCAL, LOCAL),
        ({"no_proxy": "localhost"}, "localhost,127.0.0.1", "localhost,127.0.0.1"),
        ({"NO_PROXY": ".corp, intranet"}, f".corp, intranet,{LOCAL}", f".corp, intranet,{LOCAL}"),
        ({"No_Proxy": ".corp"}, f".corp,{LOCAL}", f".corp,{LOCAL}"),
        ({"no_proxy": ".corp", "NO_PROXY": "127.0.0.1"}, f".corp,{LOCAL}", LOCAL),
    ],
)
def test_loopback_joins_the_users_exceptions_and_azure_does_not(proxy, own, lower, upper):
    with patch.dict(os.environ, {proxy: PROXY, **own}, clear=True):
        bypass_proxy_for_loopback()
        bypass_proxy_for_loopback()  # as in a child process

        assert (os.environ["no_proxy"], os.environ["NO_PROXY"]) == (lower, upper)
        assert proxy_bypass_environment("127.0.0.1:7071")
        assert not proxy_bypass_environment("shop.table.core.windows.net")


@pytest.mark.parametrize(
    "environment", [{}, {"http_proxy": ""}, {"no_proxy": ".corp"}, {"http_proxy": PROXY, "NO_PROXY": "*"}]
)
def test_nothing_changes_if_no_request_uses_a_proxy(environment):
    assert proxy_exceptions(environment) == {}


def test_dev_and_the_commands_send_nothing_to_the_proxy(tmp_path):
    run_in(tmp_path, "init", "shop")
    app = tmp_path / "shop"
    with refusing_proxy() as (url, requests):
        variables = {"HTTP_PROXY": url, "https_proxy": url, "NO_PROXY": "localhost", "PYTHONPATH": str(ROOT)}
        environment = without_proxy_variables() | variables
        with running_dev(app, environment=environment) as dev:
            dev.until(r"Ready\.")
            for command in ("send orders order.json --id 1", "status"):
                assert start(app, *command.split(), environment=environment).wait() == 0
    assert requests == []
