"""Runs the function_app.py of the guide to existing apps, and prints the modules that were loaded at each stage."""

import asyncio
import json
import logging
import sys
import threading
from uuid import uuid4

import azure.functions as func
from function_app import app, send_invoice

logging.basicConfig(level=logging.INFO, stream=sys.stdout)
functions = {each.get_function_name(): each.get_user_function() for each in app.get_functions()}
looked_for = set()


class Imports:
    """A finder that finds nothing. It records each import, except those of `asyncio.to_thread`."""

    def find_spec(self, name, _path=None, _target=None):
        if not threading.current_thread().name.startswith("asyncio_"):
            looked_for.add(name)


sys.meta_path.insert(0, Imports())

invoice = json.dumps({"invoiceId": str(uuid4())}).encode()
without_id = json.dumps({"attachment": "x" * 70_000}).encode()  # is parked, partly in a blob
for body in (invoice, invoice, without_id):
    functions["send_invoice"](func.QueueMessage(id=str(uuid4()), body=body))


async def purge():
    await functions["purge_tables"](None)
    await app.runtime.close()


asyncio.run(purge())
late = looked_for & sys.modules.keys()

from idempotent_consumers.testing import Harness  # noqa: E402

with Harness(app):
    send_invoice(func.QueueMessage(body=invoice))
json.dump({"all": sorted(sys.modules), "late": sorted(late)}, sys.stdout)
