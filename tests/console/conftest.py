"""The console's tests use the same app and local services as the tests of the operations behind it."""

from tests.operations.conftest import azurite, hotel  # noqa: F401
