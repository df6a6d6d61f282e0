"""Defines a test app with a container for each kind of partition key, and with entities that carry their markers."""

from pydantic import BaseModel

from shared.app import IdempotentApp, Topology
from shared.idempotency import UnitOfWork, Versions

app = IdempotentApp(database="shop", topology=Topology())
mail = app.queue("mail")
CONTAINERS = {
    "customers": app.container("customers", partition_key="/customer"),
    "nested": app.container("nested", partition_key="/shop/code"),
    "numeric": app.container("numeric", partition_key="/number:number"),
    "hierarchical": app.container("hierarchical", partition_key="/chain,/shop/number:number"),
    "entities": app.container("entities", partition_key="/id"),
    "accounts": app.table("accounts", partition_key="/customer"),
    "shops": app.table("shops", partition_key="/chain,/shop/number:number"),
}


class Order(BaseModel):
    customer: str
    cents: int = 500
    version: int = 1


async def add(order: Order, work: UnitOfWork) -> None:
    total = await work.get("total") or {"id": "total", "cents": 0}
    work.upsert(total | {"cents": total["cents"] + order.cents})
    if work.destinations:
        work.publish(mail.message({"cents": order.cents}))


async def create(order: Order, work: UnitOfWork) -> None:
    work.create({"id": order.customer, "cents": order.cents})


async def remove(order: Order, work: UnitOfWork) -> None:
    await work.get(order.customer)
    work.delete(order.customer)


for name, publishes in (("customers", [mail]), ("accounts", [])):
    options = {"container": CONTAINERS[name], "partition": "customer"}
    app.on_queue(
        name, function_name=name, versions=Versions("version", entity="customer"), publishes=publishes, **options
    )(add)
    app.on_queue(f"create-{name}", function_name=f"create-{name}", entity_id="customer", **options)(create)
    app.on_queue(f"remove-{name}", function_name=f"remove-{name}", **options)(remove)

named = IdempotentApp(database="shop", topology=Topology())
named.container("%Customers%", partition_key="/customer")
named.table("%Accounts%", partition_key="/customer")


@named.once("greet", identity=lambda name: name, fingerprint="content", in_doubt="repeat")
def greet(name: str) -> str:
    return f"Hello, {name}."
