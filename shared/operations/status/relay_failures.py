"""Adds to the outbox's list the messages that the relay is failing to send.

The relay retries a refusal that may heal, such as a missing role, without writing to the message's document. A write
would move the message behind later ones in the change feed. So only the logs have the cause until it is parked.
"""

from dataclasses import replace

from ..environment.services import Services
from ..pending import Pending
from ..stuck_work import outbox
from .problems import Inspection


async def find_outbox(services: Services) -> list[Pending]:
    """List the stuck outbox messages. If the logs cannot be read, a retried message is listed once it is late."""
    items = {item.name: item for item in await outbox.find(services)}

    for problem, unsent in await Inspection(services).relay_failures():
        for found in outbox.readable(services, unsent):
            item = items.get(found.name, found)
            if item.state == outbox.LATE:
                description = f"{problem.description} {item.description}"
                items[item.name] = replace(item, description=description, next_step=problem.next_step)
    return list(items.values())
