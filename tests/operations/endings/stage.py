"""Runs an app's generated functions in virtual time, on the local services that the commands and the console read.

A worker runs on the test kit's loop, on which sleeping takes no real time. It hands each request for a store to the
test's own loop, where it takes no virtual time. One `Clock` moves the workers, the services and the commands together.
"""

import asyncio
import inspect
import logging
import sys
import threading
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from contextvars import copy_context
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest
from azure.core.exceptions import ResourceExistsError
from azure.storage.blob.aio import BlobServiceClient

import shared
from local.event_hubs import EventHubs
from local.monitor import Monitor
from local.monitor.service import INSTRUMENTATION_KEY
from shared.app import Adapters, Runtime, declarations_of
from shared.app.function_builders import function_of
from shared.app.once.runner import RUNNER
from shared.app.wiring.triggers import functions_for
from shared.idempotency.handler_thread import HandlerThread
from shared.operations.audit import trail
from shared.operations.status import backlog
from shared.parking.storage_account import API_VERSION
from shared.telemetry import causes
from shared.telemetry.flushing import FLUSHER
from shared.testing.fakes.loop import Loop
from tests.operations.conftest import hotel_for

MINUTE, HOUR, DAY = 60, 3_600, 86_400
FUNCTION_TIMEOUT = 5 * MINUTE
RESTART_SECONDS = 10
EXPORT_DELAY = timedelta(seconds=5)
"""A worker that dies loses its log records of this period, unless it has flushed them."""
_RECORD_ATTRIBUTES = vars(logging.makeLogRecord({})).keys()


class Clock:
    """The real time, plus the seconds that have been skipped."""

    def __init__(self):
        self.skipped = 0.0

    def now(self):
        return datetime.now(UTC) + timedelta(seconds=self.skipped)

    def install(self, patch):
        """Make `datetime.now` read this clock wherever the library calls it."""

        class LikeDatetime(type):
            def __instancecheck__(cls, value):
                return isinstance(value, datetime)

            def __call__(cls, *arguments, **options):
                return datetime(*arguments, **options)

        class Shifted(datetime, metaclass=LikeDatetime):
            now = staticmethod(lambda zone: self.now().astimezone(zone))

        for module in _modules_that_read_the_time():
            patch.setattr(module, "datetime", Shifted)


@cache
def _modules_that_read_the_time():
    top = Path(shared.__file__).parents[1]
    files = [file for file in top.glob("shared/**/*.py") if "datetime.now(UTC)" in file.read_text("utf-8")]
    return [import_module(".".join(file.relative_to(top).with_suffix("").parts)) for file in files]


class Killed(BaseException):
    """The worker has died."""


class Worker:
    """One process of the app. It is also its runtime's clock, and the runner of its `once` functions."""

    def __init__(self, stage):
        self.is_dead = False
        self.stopped = threading.Event()
        self.stuck_threads = set()
        self.now = stage.clock.now
        self._stage = stage
        self._real_loop = asyncio.get_running_loop()
        self._loop = Loop()
        self._requests = []

        clients = stage.hotel.services.runtime
        adapters = Adapters(
            store=lambda container: self._connected(clients.stores[container.name]),
            parking=self._connected(clients.parking),
            clock=self,
            random=lambda: 0.5,
            customize=self._with_threads_in_turn,
        )
        self.runtime = Runtime(stage.app, stage.hotel.cli.settings, adapters)
        generated = [function_of(function).get_user_function() for function in functions_for(self.runtime)]
        self.functions = {function.__name__: function for function in generated} | stage.plain_functions

    def monotonic(self):
        return self._loop.time()

    async def sleep(self, seconds):
        await asyncio.sleep(seconds)

    def run(self, call):
        return call

    def block(self, call):
        return asyncio.run_coroutine_threadsafe(self.complete(call), self._real_loop).result()

    async def invoke(self, name, *arguments):
        function = self.functions[name]
        if inspect.iscoroutinefunction(function):
            return await self.complete(function(*arguments))
        return await asyncio.to_thread(self._context().run, function, *arguments)

    async def complete(self, call):
        """Run a coroutine. Whenever all tasks sleep, skip to the first one that wakes."""
        if self.is_dead:
            call.close()
            raise Killed

        task = self._loop.create_task(call, context=self._context())
        while True:
            self._loop.run_until_idle()
            if self.is_dead:
                raise Killed
            if self._requests:
                await self._send(*self._requests.pop(0))
            elif task.done():
                return task.result()
            else:
                due = self._loop.next_timer()
                self._stage.clock.skipped += max(due - self._loop.time(), 0)
                self._loop.advance_to(due)

    async def request(self, call):
        """Have the test's loop run an async function that uses the network."""
        response = self._loop.create_future()
        self._requests.append((call, response))
        return (await response).result()

    async def _send(self, call, response):
        sending = asyncio.create_task(call())
        await asyncio.gather(sending, return_exceptions=True)
        if not response.cancelled():
            response.set_result(sending)

    def _connected(self, client):
        """Return a client for this worker's loop. It is a class, because the library checks its protocols."""

        def member(name):
            async def method(_self, *arguments, **options):
                self._stage.before_request(name, *arguments)
                return await self.request(partial(getattr(client, name), *arguments, **options))

            is_async = inspect.iscoroutinefunction(getattr(type(client), name, None))
            return method if is_async else property(lambda _self: getattr(client, name))

        return type("Connected", (), {name: member(name) for name in dir(client) if not name.startswith("_")})()

    def _context(self):
        context = copy_context()
        context.run(RUNNER.set, self)
        return context

    def _with_threads_in_turn(self, _declaration, consumer):
        if threads := getattr(consumer, "threads", None):
            threads.new_thread = self._new_thread
        return consumer

    def _new_thread(self):
        """Virtual time stands still while a handler's thread runs, unless that thread is stuck."""

        def wait_for_thread(paused):
            while not paused.wait(0.001) and thread._id not in self.stuck_threads:
                pass

        thread = HandlerThread(wait_for_thread)
        return thread

    def stop(self):
        """End all tasks and threads. Nothing that they still do reaches a service or the log."""
        self.is_dead = True
        self.stopped.set()
        while tasks := asyncio.all_tasks(self._loop):
            for task in tasks:
                task.cancel()
            self._loop.run_until_idle()


class Log(logging.Handler):
    """Collects the workers' log records, and exports them to the local Application Insights."""

    def __init__(self, monitor):
        super().__init__()
        self.texts = set()
        self._monitor = monitor
        self._buffered = []
        self._flushed = []

    def emit(self, record):
        worker = RUNNER.get()
        if worker and not worker.is_dead:
            properties = {name: str(value) for name, value in vars(record).items() if name not in _RECORD_ATTRIBUTES}
            self._buffered.append((worker.now(), {"message": record.getMessage(), "properties": properties}))
            self.texts.add(record.getMessage())

    async def flush_worker(self):
        self._flushed += self._buffered
        self._buffered = []

    def lose_since(self, moment):
        self._buffered = [(at, data) for at, data in self._buffered if at < moment]

    async def export(self):
        await self.flush_worker()
        envelope = {"name": "Message", "iKey": INSTRUMENTATION_KEY}
        items = [
            envelope | {"time": at.isoformat(), "data": {"baseType": "MessageData", "baseData": data}}
            for at, data in self._flushed
        ]
        self._flushed = []
        if items:
            async with aiohttp.request("POST", f"{self._monitor.endpoint}v2.1/track", json=items) as response:
                assert response.status == 200


class Stage:
    """An app, its current worker and its services."""

    def __init__(self, app, hotel, *, clock, log, hubs, blobs, exits):
        self.app = app
        self.hotel = hotel
        self.clock = clock
        self.log = log
        self.hubs = hubs
        self.exits = exits
        self.before_request = lambda *_: None
        """Is called with the method's name and arguments before each request to a store, and may raise."""
        self._blobs = blobs
        self._containers = set()

        functions = app.get_functions() if declarations_of(app).once else []
        self.plain_functions = {function.get_function_name(): function.get_user_function() for function in functions}
        self.worker = Worker(self)
        exits.callback(lambda: self.worker.stop())  # A restart replaces the worker.

    async def invoke(self, name, *arguments):
        """Return the function's result, or its exception. If it kills the worker, start another."""
        try:
            return await self.worker.invoke(name, *arguments)
        except Killed as death:
            self.log.lose_since(self.clock.now() - EXPORT_DELAY)
            self.restart()
            return death
        except Exception as error:  # noqa: BLE001 - the host catches every exception
            return error

    def restart(self):
        self.worker.stop()
        causes._stalls.clear()
        self.clock.skipped += RESTART_SECONDS
        self.worker = Worker(self)

    async def wait(self, seconds):
        """Let time pass, and then run the library's own timers."""
        await self.worker.complete(asyncio.sleep(seconds))
        if "reconcile_effects" in self.worker.functions:
            await self.worker.invoke("reconcile_effects", SimpleNamespace())
        if "resume_timers" in self.worker.functions:
            await self.invoke("resume_timers", SimpleNamespace())
        self.move_brokers()

    def move_brokers(self):
        """Let the brokers' clocks catch up. They stand still during an invocation, whose locks the host would renew."""
        for broker in filter(None, (self.hotel.bus, self.hubs)):
            broker.advance(max((self.clock.now() - broker.clock.now()).total_seconds(), 0))

    async def write_blob(self, container, name, text="", **metadata):
        """Write one of the blobs in which the host keeps its progress."""
        if container not in self._containers:
            self._containers.add(container)
            with suppress(ResourceExistsError):
                await self._blobs.create_container(container)
            self.exits.push_async_callback(self._blobs.delete_container, container)
        await self._blobs.get_blob_client(container, name).upload_blob(text, metadata=metadata, overwrite=True)


@asynccontextmanager
async def staged(app, azurite, folder):
    """Run an app on empty services."""
    async with AsyncExitStack() as exits:
        start = exits.enter_async_context
        monitor = await start(Monitor.serving(directory=folder))
        settings = {
            "APPLICATIONINSIGHTS_CONNECTION_STRING": monitor.connection_string,
            "AzureFunctionsJobHost__functionTimeout": f"0{timedelta(seconds=FUNCTION_TIMEOUT)}",
        }

        hubs = None
        topology = declarations_of(app).topology
        if topology.event_hubs:
            hubs = await start(EventHubs.serving(topology.to_json()))
            settings["EventHubConnection"] = hubs.connection_string

        clock = Clock()
        log = Log(monitor)
        patch = exits.enter_context(pytest.MonkeyPatch.context())
        _prepare_process(patch, exits, clock, log)
        patch.setattr(sys.modules[__name__], "current_app", app, raising=False)

        hotel = await start(hotel_for(f"{__name__}:current_app", azurite, folder, **settings))
        patch.setattr(hotel.cosmos.clock, "now", lambda: clock.now().timestamp())
        blobs = await start(BlobServiceClient.from_connection_string(azurite, api_version=API_VERSION))
        yield Stage(app, hotel, clock=clock, log=log, hubs=hubs, blobs=blobs, exits=exits)


def _prepare_process(patch, exits, clock, log):
    clock.install(patch)
    patch.setenv("OPS_COLUMNS", "1000")
    patch.setattr(backlog, "SECOND_LOOK_SECONDS", 0)
    patch.setattr(trail, "export_to", lambda *_, **__: None)  # The exporter would outlive the monitor.
    patch.setattr(causes, "_stalls", {})
    patch.setattr(FLUSHER, "flush", log.flush_worker)

    logger = logging.getLogger("idempotency")
    patch.setattr(logger, "handlers", [log])
    patch.setattr(logger, "propagate", False)
    exits.callback(logger.setLevel, logger.level)
    logger.setLevel(logging.INFO)
