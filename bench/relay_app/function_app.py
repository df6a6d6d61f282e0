"""Forwards each incoming message to the queue named in its `path` field. bench/relay_latency.py measures this app."""

from shared.app import IdempotentApp
from shared.idempotency import UnitOfWork

app = IdempotentApp(database="bench")
requests = app.container("requests", partition_key="/requestId")
PATHS = {each.name: each for each in (app.queue("change-feed"), app.queue("immediate", send_immediately=True))}


@app.on_queue("requests", container=requests, partition="id", publishes=list(PATHS.values()))
async def forward(request: dict[str, str], work: UnitOfWork) -> None:
    work.publish(PATHS[request["path"]].message(request, message_id=request["id"]))
