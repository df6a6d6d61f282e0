"""The retail sample. Its consumers are declared beside their handlers in shared/retail/."""

from shared.app import IdempotentApp
from shared.retail.shop import shop

app = IdempotentApp(strict_topology=True)
app.register_functions(shop)
app.health()


def __getattr__(name: str) -> object:
    """Keeps the functions and constants of version 0.1 importable from this module. A new app does not need it."""
    from shared.retail.compat import entry_point_attribute

    return entry_point_attribute(app, name)
