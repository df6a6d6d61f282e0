"""Provides a blueprint with the sample app's functions, except the two consumers that function_app.py declares.

It is derived from the sample's full blueprint, `shop`, so that it includes any consumer that a user adds there.
"""

from dataclasses import replace

from ..app import IdempotentBlueprint
from .shop import shop

DECLARED_IN_FUNCTION_APP = ("place_order", "record_movement")

other_consumers = IdempotentBlueprint()
other_consumers.register_functions(shop)
other_consumers.declarations = replace(
    shop.declarations,
    consumers={
        name: each
        for name, each in shop.declarations.consumers.items()
        if each.function_name not in DECLARED_IN_FUNCTION_APP
    },
)
