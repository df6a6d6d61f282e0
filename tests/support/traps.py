"""An app with each mistake that is reported at start-up, and the texts by which a test recognises the warnings."""

APP = """
import functools
from typing import List

import azure.functions as func
from shared import Occurrence
from shared.app import IdempotentBlueprint

app, blueprint = func.FunctionApp(), IdempotentBlueprint(database="bank", strict=False)
accounts = blueprint.container("accounts", partition_key="/account")

@blueprint.once("save", identity=str, fingerprint="content", in_doubt="repeat")
def save(item): ...

@blueprint.event_hub_message_trigger("events", "Hubs", "doors", cardinality="many")
def read(events: List[func.EventHubEvent]) -> None:
    for event in events:
        save(event)

@app.queue_trigger("message", "invoices", "AzureWebJobsStorage")
def outside(message: func.QueueMessage) -> None:
    save(message)

def admins_only(handler):
    @functools.wraps(handler)
    async def checked(body, work): ...
    return checked

@admins_only
@blueprint.on_http("accounts/{account}/refunds", container=accounts, partition="account")
async def refund(body: dict, work): ...

@blueprint.on_timer("0 0 6 * * *", name="interest", container=accounts, for_each={"open": True})
async def interest(occurrence: Occurrence, work): ...

app.register_functions(blueprint)
"""
WARNINGS = [
    "save: The batch trigger of read has no data_type",
    "save: The trigger of read skips its events",
    "save: The trigger of outside is not on the same blueprint",
    "refund: A decorator above @app.on_http never runs",
    "for_each= selects by open",
]


def counts_in(output):
    return {warning: output.count(warning) for warning in WARNINGS}
