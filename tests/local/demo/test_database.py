from azure.cosmos import PartitionKey

from local.cosmos import Cosmos
from local.demo.database import read_documents
from shared.idempotency.handlers.attempt_records import AttemptRecords
from shared.stores.cosmos import CosmosStore
from shared.stores.cosmos_account import Account, open_client


async def test_the_record_of_a_killed_worker_is_not_counted_as_a_result():
    async with (
        Cosmos.serving() as server,
        open_client(Account.from_connection_string(server.connection_string)) as client,
    ):
        database = await client.create_database("retail")
        orders = await database.create_container("orders", PartitionKey("/orderId"), default_ttl=-1)
        await orders.create_item({"id": "order", "orderId": "o1", "type": "order"})
        store = CosmosStore(container=orders, partition_property="orderId")
        assert await AttemptRecords(store, "orders", "digest").record_if_first()

        found = await read_documents(database, "orders", "orderId")

    assert [each.content["id"] for each in found] == ["order"]
