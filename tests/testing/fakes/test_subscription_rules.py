"""Tests subscriptions whose rules `Harness` does not evaluate."""

import pytest

from shared import Processed
from shared.app import IdempotentApp, Topology
from shared.testing import Harness


@pytest.mark.parametrize("rule", [{"sqlExpression": "region = 'eu'"}, {"correlationFilter": {"to": "west"}}])
async def test_a_subscription_with_another_filter_than_the_subject_gets_every_message(rule):
    topology = Topology.from_json({"topics": {"events": {"subscriptions": {"eu": {"rules": {"only": rule}}}}}})
    app = IdempotentApp(database="shop", topology=topology)

    @app.on_subscription("events", "eu", container=app.container("box", partition_key="/owner"), partition="owner")
    async def receive(message: dict, work): ...

    assert await Harness(app).send("events", {"owner": "a"}, subject="Placed") == Processed(None)
