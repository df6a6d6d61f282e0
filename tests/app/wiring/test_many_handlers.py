"""The work of declaring handlers that share a queue grows only with their number."""

from shared.app import IdempotentApp, Topology
from shared.app.wiring import consumers


def test_each_declaration_builds_only_its_own_handler(monkeypatch):
    built = []
    handler_values = consumers.handler_values

    def counting(declaration, *others):
        built.append(declaration)
        return handler_values(declaration, *others)

    monkeypatch.setattr(consumers, "handler_values", counting)
    app = IdempotentApp(database="d", topology=Topology.from_json({}))
    orders = app.container("orders", partition_key="/order")

    for number in range(30):

        async def handler(message: dict, work):
            pass

        handler.__name__ = f"handler_{number}"
        app.on_queue("events", subject=f"Event{number}", container=orders, partition="order")(handler)

    assert len(built) == 30
