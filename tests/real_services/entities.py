"""Provides the databases, tables, queues and hubs that the tests write to, and removes what they wrote.

Where it is allowed to, a run creates entities whose names contain its id, and deletes them afterwards. Otherwise it
uses entities with reserved names that the user has created. These must be empty, and are emptied again afterwards.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from functools import partial
from http import HTTPStatus

from azure.core.exceptions import (
    ClientAuthenticationError,
    HttpResponseError,
    ResourceNotFoundError,
    ServiceRequestError,
)
from azure.cosmos import PartitionKey
from azure.cosmos.aio import ContainerProxy
from azure.data.tables.aio import TableServiceClient
from azure.servicebus import NEXT_AVAILABLE_SESSION
from azure.servicebus.aio import ServiceBusClient, ServiceBusReceiver
from azure.servicebus.exceptions import OperationTimeoutError

from shared.app import Service
from shared.idempotency import CommitConflict, Delete, TransientFailure
from shared.parking.storage_account import StorageAccount, connect
from shared.relay.namespace import Namespace
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client, open_container
from tests.contract.azure_services import PREFIX
from tests.contract.closing import closing
from tests.contract.destinations import LONGEST_SCHEDULE, SUBSCRIPTION, TAKE, brokers_of

_THROUGHPUT = 10_000
"""In RU/s. The stores do not retry a throttled request, and the tests write documents of 2 MB."""
_WAIT = 3
"""The seconds to wait for a session or its next message."""
_IN_USE = (
    "{} is not empty, so it was left as it is. Wait for any other run to end. If an earlier run was killed, delete it"
    " and create it again."
)
_REFUSED = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_IMPLEMENTED)
_NAMESPACE = "-g GROUP --namespace-name NAMESPACE"

SETUP = {
    Service.COSMOS: (
        "Without an account key, create the container and a role on its database first. Unless the account is"
        f" serverless, add --throughput {_THROUGHPUT} to the second command:",
        f"az cosmosdb sql database create -g GROUP -a ACCOUNT -n {PREFIX}",
        f"az cosmosdb sql container create -g GROUP -a ACCOUNT -d {PREFIX} -n orders --partition-key-path /orderId"
        " --partition-key-version 2 --ttl -1",
        f"az cosmosdb sql role assignment create -g GROUP -a ACCOUNT --scope /dbs/{PREFIX} --principal-id YOU"
        ' --role-definition-name "Cosmos DB Built-in Data Contributor"',
    ),
    Service.STORAGE: ("Without an account key, you need the role Storage Table Data Contributor on the account.",),
    Service.SERVICE_BUS: (
        "Without the Manage right or the role Azure Service Bus Data Owner, you need the roles Azure Service Bus Data"
        " Sender and Receiver, and these entities:",
        f"az servicebus queue create {_NAMESPACE} -n {PREFIX}-queue --enable-duplicate-detection true",
        f"az servicebus queue create {_NAMESPACE} -n {PREFIX}-sessions --enable-session true",
        f"az servicebus topic create {_NAMESPACE} -n {PREFIX}-topic --enable-duplicate-detection true",
        f"az servicebus topic subscription create {_NAMESPACE} --topic-name {PREFIX}-topic -n {SUBSCRIPTION}",
    ),
    Service.EVENT_HUBS: (
        "You need a key or the roles Azure Event Hubs Data Sender and Receiver, and this hub:",
        f"az eventhubs eventhub create {_NAMESPACE} -n {PREFIX}-hub --partition-count 4",
    ),
}
"""What a user must set up for each service, as a sentence and then any commands."""


class InUse(Exception):
    """An entity with a reserved name holds data that this run did not write."""


class Entities:
    """Prepares each service for one run. The methods are named as in `AzureServices`, and return `Place.name`."""

    def __init__(self) -> None:
        self._own = f"{PREFIX}-{secrets.token_hex(4)}"
        self.removals: dict[str, Callable[[], Awaitable[None]]] = {}
        """Maps the description of what may have been written to the function that removes it."""

    async def cosmos(self, account: Account) -> str:
        async def delete() -> None:
            async with open_client(account) as client:
                await client.delete_database(self._own)

        async with open_client(account) as client:
            if await self._create(
                f"Cosmos DB database {self._own}", partial(client.create_database, self._own), delete
            ):
                create = client.get_database_client(self._own).create_container
                try:
                    await create("orders", PartitionKey("/orderId"), default_ttl=-1, offer_throughput=_THROUGHPUT)
                except HttpResponseError as error:
                    if error.status_code != HTTPStatus.BAD_REQUEST:
                        raise
                    # The account is serverless, or has a limit on its total throughput.
                    await create("orders", PartitionKey("/orderId"), default_ttl=-1)
                return self._own
        async with _reserved_container(account) as container:
            if await _some_documents(container):
                raise InUse(_IN_USE.format(f"Container {PREFIX}/orders"))
            with suppress(ResourceNotFoundError):  # any other error shows that the role cannot write
                await container.delete_item(self._own, self._own)
        self.removals[f"the documents in Cosmos DB container {PREFIX}/orders"] = partial(_empty_container, account)
        return PREFIX

    async def storage(self, account: StorageAccount) -> str:
        prefix = self._own.replace("-", "")

        async def delete() -> None:
            async with _table_service(account) as service:
                mine = service.query_tables(f"TableName ge '{prefix}' and TableName lt '{prefix}z'")
                for name in [table.name async for table in mine if table.name.startswith(prefix)]:
                    await service.delete_table(name)

        async with _table_service(account) as service:
            await anext(service.list_tables(results_per_page=1), None)
            self.removals[f"the tables {prefix}*"] = delete
            await service.create_table(prefix)
        return prefix

    async def service_bus(self, namespace: Namespace) -> str:
        async def delete(kind: str, name: str) -> None:
            async with closing(brokers_of(namespace)) as brokers, brokers.service_bus().administration() as admin:
                await getattr(admin, f"delete_{kind}")(name)

        async with closing(brokers_of(namespace)) as brokers, brokers.service_bus().administration() as admin:

            async def create(kind: str, suffix: str, **options: bool) -> bool:
                name, idle = f"{self._own}-{suffix}", timedelta(hours=1)
                request = partial(getattr(admin, f"create_{kind}"), name, auto_delete_on_idle=idle, **options)
                return await self._create(f"Service Bus {kind} {name}", request, partial(delete, kind, name))

            if (
                await create("queue", "queue", requires_duplicate_detection=True)
                and await create("queue", "sessions", requires_session=True)
                and await create("topic", "topic", requires_duplicate_detection=True)
            ):
                await admin.create_subscription(f"{self._own}-topic", SUBSCRIPTION)
                return self._own
            if occupied := await _occupied(brokers.service_bus().client()):
                raise InUse(_IN_USE.format(occupied))
        self.removals[f"the messages in the Service Bus entities {PREFIX}-*"] = partial(_empty_queues, namespace)
        return PREFIX

    async def event_hubs(self, namespace: Namespace) -> str:
        """The Event Hubs SDK can neither create a hub nor delete events."""
        async with closing(brokers_of(namespace)) as brokers, brokers.event_hubs().client(f"{PREFIX}-hub") as hub:
            await hub.get_partition_ids()
        return PREFIX

    async def _create(
        self, what: str, create: Callable[[], Awaitable[object]], delete: Callable[[], Awaitable[None]]
    ) -> bool:
        """Return False if the service refuses. The removal is noted first, because a response can be lost."""

        async def remove() -> None:
            with suppress(ResourceNotFoundError):
                await delete()

        self.removals[what] = remove
        try:
            await create()
        except (HttpResponseError, ServiceRequestError) as error:
            # Without a credential or a connection, nothing was created. The caller's next request reports the cause.
            if (
                not isinstance(error, ClientAuthenticationError | ServiceRequestError)
                and error.status_code not in _REFUSED
            ):
                raise
            del self.removals[what]
            return False
        return True


@asynccontextmanager
async def _table_service(account: StorageAccount) -> AsyncIterator[TableServiceClient]:
    async with (
        closing(connect(account)) as clients,
        TableServiceClient(clients.table.url, credential=clients.table.credential, retry_total=1) as service,
    ):
        yield service


@asynccontextmanager
async def _reserved_container(account: Account) -> AsyncIterator[ContainerProxy]:
    async with open_client(account) as client:
        yield await open_container(client, PREFIX, "orders", partition_key_path="/orderId")


async def _some_documents(container: ContainerProxy) -> list[dict[str, str]]:
    found = container.query_items("SELECT TOP 100 c.id, c.orderId FROM c", continuation_token_limit=4)
    return [each async for each in found]


async def _empty_container(account: Account) -> None:
    """Delete in batches, because some of the tests' ids cannot be part of a URL. The caller sets the deadline."""
    async with _reserved_container(account) as container:
        store = CosmosStore(container=container, partition_property="orderId")
        while True:
            try:
                if not (documents := await _some_documents(container)):
                    return
                for key in {each["orderId"] for each in documents}:
                    await store.commit(key, [Delete(each["id"], None) for each in documents if each["orderId"] == key])
            except (CommitConflict, TransientFailure, HttpResponseError):  # a document expired, or throttling
                await asyncio.sleep(1)


def _receiver(client: ServiceBusClient, suffix: str) -> ServiceBusReceiver:
    """Return a receiver for a reserved entity. Opening the one for sessions times out if that queue is empty."""
    name = f"{PREFIX}-{suffix}"
    if suffix == "topic":
        return client.get_subscription_receiver(name, SUBSCRIPTION, receive_mode=TAKE)
    if suffix == "sessions":
        return client.get_queue_receiver(
            name, session_id=NEXT_AVAILABLE_SESSION, receive_mode=TAKE, max_wait_time=_WAIT
        )
    return client.get_queue_receiver(name, receive_mode=TAKE)


async def _occupied(client: ServiceBusClient) -> str | None:
    """Return the name of a reserved entity that holds a message."""
    for suffix in ("queue", "topic"):
        async with _receiver(client, suffix) as receiver:
            if await receiver.peek_messages():
                return f"{PREFIX}-{suffix}"
    with suppress(OperationTimeoutError):
        async with _receiver(client, "sessions"):
            return f"{PREFIX}-sessions"
    return None


async def _empty_queues(namespace: Namespace) -> None:
    async def drain(suffix: str, seconds: float) -> None:
        async with _receiver(client, suffix) as receiver:
            while await receiver.receive_messages(100, max_wait_time=seconds):
                pass

    async def drain_sessions() -> None:
        with suppress(OperationTimeoutError):
            while True:
                await drain("sessions", 1)

    async with closing(brokers_of(namespace)) as brokers:
        client = brokers.service_bus().client()
        # A message that an interrupted test has scheduled on the topic is invisible until it is due.
        await asyncio.gather(drain("queue", 1), drain("topic", LONGEST_SCHEDULE + 1), drain_sessions())
        if occupied := await _occupied(client):
            raise InUse(f"{occupied} still holds messages.")
