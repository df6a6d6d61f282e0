"""Examples of the session lists and version counters that 0.10.0 has written. Never edit them.

That release keeps one list for a partition. It knows neither the sessions' own documents nor the roster.
"""

import json
from pathlib import Path

from shared.idempotency import Upsert

EXAMPLES = json.loads(Path(__file__).with_suffix(".json").read_bytes())
"""The documents of one partition, by what has happened in it."""


async def restore(store, partition, example):
    for document in EXAMPLES[example]:
        await store.commit(partition, [Upsert(document["id"], document)])
