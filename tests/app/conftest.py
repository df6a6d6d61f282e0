import pytest

from shared.app import IdempotentApp


@pytest.fixture
def app():
    return IdempotentApp(database="bank")


@pytest.fixture
def required_options(app):
    """Return the `container=` and `partition=` options, which every consumer decorator requires."""
    return {"container": app.container("accounts", partition_key="/accountId"), "partition": "account_id"}
