"""Runs a test's steps as a handler of one partition under `Harness`."""

import inspect

from shared import Processed
from shared.app import IdempotentApp
from shared.testing import Harness


class Desk:
    def __init__(self):
        app = IdempotentApp(database="shop", strict=True)

        @app.on_queue("in", container=app.container("files", partition_key="/office"), partition="office")
        async def handle(message: dict, work):
            result = self._steps(work)
            self._result = await result if inspect.isawaitable(result) else result

        self.harness = Harness(app)

    async def run(self, steps):
        """Return what `steps(work)` returns in a handler that commits."""
        self._steps = steps
        assert isinstance(await self.harness.send("in", {"office": "north"}), Processed)
        return self._result

    async def create(self, document):
        await self.run(lambda work: work.create(document))

    async def get(self, id, model):
        return await self.run(lambda work: work.get(id, model))

    async def update(self, id, model, change=lambda _: None):
        async def steps(work):
            document = await work.get(id, model)
            change(document)
            work.replace(document)

        await self.run(steps)

    async def seed(self, document):
        await self.harness.seed("files", "north", document)

    async def stored(self):
        """Return the documents by id, without their id and partition key."""
        documents = await self.harness.documents("files")
        return {each["id"]: {name: each[name] for name in each.keys() - {"id", "office"}} for each in documents}
