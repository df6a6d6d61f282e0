import pytest

from tests.support.machine import link_system_tools


@pytest.fixture(scope="session")
def system_tools(tmp_path_factory):
    return link_system_tools(tmp_path_factory.mktemp("system"))
