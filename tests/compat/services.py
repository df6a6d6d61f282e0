"""Starts local Cosmos DB and Azurite, and dumps or restores their data with the Azure SDKs, not with this library."""

import base64
import json
import zlib
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import datetime

import aiohttp
from azure.cosmos.aio import CosmosClient
from azure.data.tables import EdmType, EntityProperty
from azure.data.tables.aio import TableServiceClient
from azure.storage.blob.aio import ContainerClient

from local.cosmos import Cosmos
from local.stack.azurite import start_azurite
from local.stack.launcher import Launcher

_BROKER = "Endpoint=sb://127.0.0.1:1/;SharedAccessKeyName=app;SharedAccessKey=a2V5"
_NEVER_CALLED = {"ServiceBusConnection": _BROKER, "EventHubConnection": _BROKER, "PaymentsUrl": "http://127.0.0.1:1"}
_MORE_CONTAINERS = {
    "rooms": {"partitionKeyPath": "/hotelId:number"},
    "users": {"partitionKeyPath": "/tenant,/user"},
    "parcels": {"partitionKeyPath": "/parcel", "indexedPaths": ["/unsent/?"]},
    "gym": {"partitionKeyPath": "/memberId"},
    "wards": {"partitionKeyPath": "/wardId", "indexedPaths": ["/unsent/?"]},
    "beds": {"partitionKeyPath": "/wardId"},
}


@asynccontextmanager
async def running(topology_text, folder):
    """Start local Cosmos DB and Azurite without data, and yield the app settings that connect to them.

    The containers in `topology_text` are created, plus those that the test apps in this folder need.
    """
    content, topology = json.loads(topology_text), folder / "services.json"
    topology.write_text(json.dumps(content | {"containers": content["containers"] | _MORE_CONTAINERS}))
    async with AsyncExitStack() as exits:
        session = await exits.enter_async_context(aiohttp.ClientSession())
        azurite = await start_azurite(Launcher(exits, session, folder), (0, 0, 0))
        cosmos = await exits.enter_async_context(Cosmos.serving(topology=topology))
        yield {
            "CosmosConnection": cosmos.connection_string,
            "AzureWebJobsStorage": azurite.connection_string,
        } | _NEVER_CALLED


@asynccontextmanager
async def _clients(settings):
    async with (
        CosmosClient.from_connection_string(settings["CosmosConnection"]) as cosmos,
        TableServiceClient.from_connection_string(settings["AzureWebJobsStorage"]) as tables,
        ContainerClient.from_connection_string(settings["AzureWebJobsStorage"], "parked-events") as blobs,
    ):
        yield cosmos.get_database_client("retail"), tables, blobs


async def dump(settings):
    """Return all stored data as JSON lines of [service, name, content]. The name is a container, table or blob name."""
    records = []
    async with _clients(settings) as (database, tables, blobs):
        for name in ("orders", "customers", "stock", *_MORE_CONTAINERS):
            async for item in database.get_container_client(name).read_all_items():
                records.append(["cosmos", name, {key: item[key] for key in item if not key.startswith("_")}])
        async for table in tables.list_tables():
            async for row in tables.get_table_client(table.name).list_entities():
                records.append(["table", table.name, {key: _encoded(value) for key, value in row.items()}])
        async for name in blobs.list_blob_names():
            records.append(["blob", name, _encoded(await (await blobs.download_blob(name)).readall())])
    return "".join(json.dumps(record) + "\n" for record in records)


async def restore(settings, dumped):
    async with _clients(settings) as (database, tables, blobs):
        await blobs.create_container()
        for service, name, content in map(json.loads, dumped.splitlines()):
            if service == "cosmos":
                await database.get_container_client(name).create_item(content)
            elif service == "table":
                table = await tables.create_table_if_not_exists(name)
                await table.create_entity({key: _decoded(value) for key, value in content.items()})
            else:
                await blobs.upload_blob(name, _decoded(content))


def _encoded(value):
    match value:
        case bytes():
            return {"zlib": base64.b64encode(zlib.compress(value)).decode()}
        case datetime():
            return {"datetime": value.isoformat()}
        case EntityProperty():
            return {"int64": value.value}
    return value


def _decoded(value):
    match value:
        case {"zlib": text}:
            return zlib.decompress(base64.b64decode(text))
        case {"datetime": text}:
            return datetime.fromisoformat(text)
        case {"int64": number}:
            return EntityProperty(number, EdmType.INT64)
    return value
