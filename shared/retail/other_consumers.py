"""Provides a blueprint with all of the sample except the two consumers that function_app.py declares itself.

It is derived from the `shop` blueprint, so that it includes any consumer that a user has added there.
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
