"""Acts as a new instance: imports the worker's modules, indexes an app and passes it one new message.

The arguments are the app's module and the worker's modules. The output is the process's CPU seconds after the worker's
imports and after the message.
"""

import asyncio
import inspect
import json
import os
import sys
import time
from datetime import UTC, datetime
from importlib import import_module
from uuid import uuid4

import azure.functions as func
from azure.functions.servicebus import ServiceBusMessage


class Settlement:
    """Stands in for the host's settlement service."""

    async def complete(self, _lock_token: str) -> None: ...


async def deliver(app: func.FunctionApp) -> None:
    functions = {each.get_function_name(): each.get_user_function() for each in app.get_functions()}
    id = str(uuid4())
    if "send_invoice" in functions:
        function = functions["send_invoice"]
        arguments: list[object] = [func.QueueMessage(id=id, body=json.dumps({"invoiceId": id}))]
    else:
        function = functions["deposit"]
        message = ServiceBusMessage(
            body=json.dumps({"deposit_id": id, "account_id": id, "cents": 100}).encode(),
            message_id=id,
            lock_token=id,
            delivery_count=1,
            enqueued_time_utc=datetime.now(UTC),
            application_properties={},
            user_properties={},
        )
        arguments = [message, Settlement()] if "settlement" in function.__annotations__ else [message]
    if inspect.iscoroutinefunction(function):
        await function(*arguments)
    else:
        await asyncio.to_thread(function, *arguments)


async def main(app_module: str, *worker_modules: str) -> None:
    for name in worker_modules:
        import_module(name)
    ready = time.process_time()
    await deliver(import_module(app_module).app)
    print(ready, time.process_time(), flush=True)
    os._exit(0)  # A worker keeps its clients open.


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
