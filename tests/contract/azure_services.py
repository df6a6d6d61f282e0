"""Describes the real services that `make test-azure` gives to the fixtures in place of the stand-ins."""

from dataclasses import dataclass

import pytest

from shared.parking.storage_account import StorageAccount
from shared.relay.namespace import Namespace
from shared.stores.cosmos_account import Account

PREFIX = "contract-tests"
"""The name of every entity that the tests write to starts with this. Table names omit the hyphen."""


@dataclass(frozen=True, slots=True)
class Place[C]:
    """An account or namespace, and the name under which the tests may write there."""

    connection: C
    name: str
    """The name of the Cosmos DB database, or the prefix of the tables, queues, topic or hub."""


@dataclass(frozen=True, slots=True)
class AzureServices:
    """The services that are ready. The tests of the others are not run."""

    cosmos: Place[Account] | None = None
    storage: Place[StorageAccount] | None = None
    service_bus: Place[Namespace] | None = None
    event_hubs: Place[Namespace] | None = None


AZURE = pytest.StashKey[AzureServices]()
"""The key of the services in `config.stash`. It is absent when the tests run against the stand-ins."""
