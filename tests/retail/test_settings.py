"""Tests how the `Settings` class validates the sample's `PaymentsUrl` setting."""

import pytest

from shared.settings import Settings, SettingsError
from tests.app.configuration.test_settings import CONNECTION, STORAGE, clients
from tests.support.examples import SERVICES


@pytest.mark.parametrize("url", ["https://payments.example.com/v1", "http://127.0.0.1:8088", "https://a.example/"])
def test_valid_payments_url_is_accepted(url: str) -> None:
    environment = SERVICES | {"CosmosConnection": CONNECTION, "AzureWebJobsStorage": STORAGE, "PaymentsUrl": url}
    assert Settings.read(environment, clients).payments.url == url


@pytest.mark.parametrize(
    "url", ["", " ", "payments", "ftp://a.example", "https://hunter2@a.example", "https://a.example?key=hunter2"]
)
def test_invalid_payments_url_is_reported_without_its_value(url: str) -> None:
    """A single error lists `PaymentsUrl` together with all other invalid settings."""
    with pytest.raises(SettingsError, match=r"CosmosConnection: .* PaymentsUrl: Expected a URL") as fault:
        Settings.read(SERVICES | {"AzureWebJobsStorage": STORAGE, "PaymentsUrl": url}, clients)
    assert "hunter2" not in str(fault.value)
