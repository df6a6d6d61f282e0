import pytest

from shared.app import IdempotentApp


@pytest.fixture
def app():
    return IdempotentApp(database="bank")


@pytest.fixture
def home(app):
    """The two required options."""
    return {"container": app.container("accounts", partition_key="/accountId"), "partition": "account_id"}
