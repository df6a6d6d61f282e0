"""The sample's own setting, through the released `Settings` class."""

import pytest

from shared.settings import Settings, SettingsError
from tests.app.test_settings import CONNECTION, STORAGE, clients
from tests.examples import SERVICES


@pytest.mark.parametrize("url", ["https://payments.example.com/v1", "http://127.0.0.1:8088", "https://a.example/"])
def test_payments_are_made_wherever_a_client_can_go(url: str) -> None:
    """With a path or without."""
    environment = SERVICES | {"CosmosConnection": CONNECTION, "AzureWebJobsStorage": STORAGE, "PaymentsUrl": url}
    assert Settings.read(environment, clients).payments.url == url


@pytest.mark.parametrize(
    "url", ["", " ", "payments", "ftp://a.example", "https://hunter2@a.example", "https://a.example?key=hunter2"]
)
def test_no_payments_are_made_where_no_client_can_go(url: str) -> None:
    """Told with the faults of all others."""
    with pytest.raises(SettingsError, match=r"CosmosConnection: .* PaymentsUrl: Expected a URL") as fault:
        Settings.read(SERVICES | {"AzureWebJobsStorage": STORAGE, "PaymentsUrl": url}, clients)
    assert "hunter2" not in str(fault.value)
