"""Combines the sample into one blueprint that another app can register. function_app.py declares the same consumers."""

from ..app import IdempotentBlueprint
from . import closing, customers, entities, notifications, orders, payments, prices, shipping, steps, stock

shop = IdempotentBlueprint()
for module in (entities, orders, customers, steps, notifications, payments, shipping, stock, prices, closing):
    shop.register_functions(module.blueprint)
shop.openapi(title="Shop")
