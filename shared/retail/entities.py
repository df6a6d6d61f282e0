"""Declares the shop's Cosmos DB containers, and the Service Bus topic and the event hub that it publishes to."""

from ..app import IdempotentBlueprint
from ..idempotency import WhenRefused
from .events import CUSTOMER_EVENTS, ORDER_EVENTS

blueprint = IdempotentBlueprint()

orders = blueprint.container("orders", partition_key="/orderId")
customers = blueprint.container("customers", partition_key="/customerId")
stock = blueprint.container("stock", partition_key="/sku", indexed=["/warehouseDay/?", "/correction/?"])
warehouses = blueprint.container("warehouses", partition_key="/warehouse", indexed=["/warehouseDay/?", "/correction/?"])
prices = blueprint.container("prices", partition_key="/sku")

order_events = blueprint.topic(ORDER_EVENTS)
customer_events = blueprint.event_hub(CUSTOMER_EVENTS, when_refused=WhenRefused.KEY_WAITS)
