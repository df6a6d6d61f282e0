"""Lists a consumer's documents in pages, and adds them up with the Cosmos DB SDK.

`list_sales` lists a customer's sales with `store.page`, newest first unless the client asks for another order.

`report_revenue` stores each day's revenue from all customers, which takes a query of its own. A day's last sales can
still be queued at midnight, so each run adds up the last two days. A sale that is processed after its day's second run
is in no report. If sales can be that late, for example as dead letters, add up more days.

In your own queries:

* Filter on your documents' `type`. Otherwise a query also returns and counts markers and the library's other documents.
* Store amounts as whole cents. A `Decimal` is stored as a string, so "9.00" sorts after "10.00", and has no `SUM`.
* Store times as `sortable` does. Otherwise 09:00:00Z has no fraction, and sorts after 09:00:00.500000Z.
* Pass `continuation_token_limit=4`. Otherwise a query can fail once the container is large.
* Page a sorted query across partitions with `OFFSET` and `LIMIT`, although later pages then cost more. With the SDK's
  continuation tokens, such a list can end early, without an error.
* A query that reads several pages or partitions may see some of a concurrent commit's writes and miss others.
* List the field of `ORDER BY` in `indexed=`. Sorting by several fields needs a composite index, which `dev` cannot
  create. Add it to `indexingPolicy` in infra/modules/cosmos.bicep, because provisioning removes one from the portal.
* This client blocks, so use it only in functions and handlers that are declared with plain `def`.

`Harness` keeps documents in memory, where the client cannot query them. So try a query under `dev`, and test the code
around it with `Harness(app, dependencies={cosmos: Mock()})`.
"""

import json
import os
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

import azure.functions as func
from azure.core.exceptions import AzureError
from azure.cosmos import CosmosClient
from azure.identity import ManagedIdentityCredential
from idempotent_consumers import Malformed, Occurrence, SyncUnitOfWork, TransientFailure, UnitOfWork
from idempotent_consumers.app import IdempotentApp
from pydantic import AwareDatetime, BaseModel, Field, ValidationError

app = IdempotentApp(database="shop")
sales = app.container("sales", partition_key="/customerId", indexed=["/type/?", "/soldAt/?"])


class Sale(BaseModel):
    customer_id: str
    product: str = Field(max_length=100)
    cents: int = Field(gt=0, le=100_000_000)
    sold_at: AwareDatetime


def sortable(time: datetime) -> str:
    return time.astimezone(UTC).isoformat(timespec="microseconds")


@app.on_queue("sales", container=sales, partition="customer_id")
async def record_sale(sale: Sale, work: UnitOfWork) -> None:
    fields = {"type": "sale", "product": sale.product, "cents": sale.cents, "soldAt": sortable(sale.sold_at)}
    work.create({"id": work.origin.key.digest, **fields})


class SalesQuery(BaseModel):
    order_by: Literal["-soldAt", "soldAt"] = "-soldAt"
    limit: int = Field(default=20, ge=1, le=100)
    after: str | None = None


@app.route("customers/{customer}/sales", methods=["GET"])
async def list_sales(req: func.HttpRequest) -> func.HttpResponse:
    try:
        query = SalesQuery.model_validate(dict(req.params))
    except ValidationError as error:
        fault = error.errors()[0]
        return func.HttpResponse(f"{fault['loc'][0]}: {fault['msg']}", status_code=400)

    try:
        page = await sales.store.page(
            req.route_params["customer"],
            {"type": "sale"},
            order_by=query.order_by,
            limit=query.limit,
            after=query.after,
        )
    except Malformed as error:
        return func.HttpResponse(f"after: {error}", status_code=400)
    except TransientFailure:
        return func.HttpResponse(status_code=503, headers={"Retry-After": "5"})

    shown = [{name: sale.body[name] for name in ("product", "cents", "soldAt")} for sale in page.documents]
    return func.HttpResponse(json.dumps({"sales": shown, "next": page.next}), mimetype="application/json")


COSMOS_TIMEOUTS: dict[str, Any] = {"timeout": 10, "read_timeout": 10}  # seconds


def connect_to_cosmos() -> CosmosClient:
    """Connect with the connection string that `dev` sets, or in Azure with the app's managed identity."""
    if connection_string := os.environ.get("CosmosConnection"):
        return CosmosClient.from_connection_string(connection_string, **COSMOS_TIMEOUTS)

    client_id = os.environ["CosmosConnection__clientId"]
    credential = ManagedIdentityCredential(client_id=client_id, connection_timeout=5, read_timeout=10)
    return CosmosClient(os.environ["CosmosConnection__accountEndpoint"], credential, **COSMOS_TIMEOUTS)


cosmos = app.dependency(connect_to_cosmos, close=lambda client: client.close())


def query_sales(query: str, values: dict[str, Any], **options: Any) -> list[Any]:
    container = cosmos.value.get_database_client("shop").get_container_client(sales.name)
    parameters = [{"name": name, "value": value} for name, value in values.items()]
    rows = container.query_items(query, parameters=parameters, continuation_token_limit=4, **COSMOS_TIMEOUTS, **options)
    return list(rows)


revenue = app.container("revenue", partition_key="/schedule")
REVENUE = "SELECT VALUE SUM(c.cents) FROM c WHERE c.type = 'sale' AND c.soldAt >= @start AND c.soldAt < @end"


@app.on_timer("0 0 0 * * *", name="nightly", container=revenue, transient=[AzureError])
def report_revenue(occurrence: Occurrence, work: SyncUnitOfWork) -> None:
    for days_ago in (2, 1):
        start = occurrence.local.replace(hour=0) - timedelta(days=days_ago)  # Some zones skip a midnight.
        period = {"@start": sortable(start), "@end": sortable(start + timedelta(days=1))}

        sums = query_sales(REVENUE, period, enable_cross_partition_query=True)
        work.upsert({"id": f"revenue-{start:%Y-%m-%d}", "cents": sum(sums)})
