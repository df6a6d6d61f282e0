"""An app that appends each message's number to its order's history, and in which any function can be made to fail."""

import json
from datetime import timedelta

from pydantic import BaseModel, field_serializer, model_validator

from shared.app import Answer, IdempotentApp
from shared.idempotency import Done, Effect, Occurrence, State, SyncUnitOfWork, TransientFailure, UnitOfWork, Versions
from tests.support.effect_bench import START

ENVIRONMENT = {"Region": "west"}
ORDER = "o1"
NUMBERS = [1, 2, 3, 4]


def due_time(n):
    """A timer's messages have no body, so their number is the hour of their scheduled time, on the day before."""
    return START.replace(hour=n, minute=0, second=0) - timedelta(days=1)


async def history_of(store, order=ORDER):
    document = await store.read(order, "history")
    return document.body["steps"] if document else []


def failing_app(decorator, functions, trip, *, in_thread=False, **options):
    """Declare one consumer that uses the named functions.

    Each function first calls `trip` with its own name and the message's number, and fails if that raises.
    """
    app = IdempotentApp(database="shop")
    orders = app.container("orders", partition_key="/order")
    model = _model(trip)
    calls = _HandlerCalls(app, functions, trip)
    add_step, run_step = (_def_handlers if in_thread else _async_handlers)(model, calls)

    def latest_step(step: model) -> State:
        trip("handler", step.n)
        return State({"id": f"step-{step.n}", "step": step}, step.n)

    source = ["steps", "history"] if decorator == "on_subscription" else ["steps"]
    handler = latest_step if options.get("latest_state") else add_step
    options = {"container": orders, "partition": "order"} | options
    if decorator == "on_timer":
        source = ["0 0 * * * *"]
        handler = add_step if "parse" in functions else run_step
        options |= {"name": "steps", "partition": lambda _: ORDER}

    rows = _options(model, trip) | calls.options
    for function in functions:
        options |= rows[function]
    getattr(app, decorator)(*source, **options)(handler)
    return app


def _async_handlers(model, calls):
    async def add_step(step: model, work: UnitOfWork) -> model:
        async def perform(key):
            calls.perform(step.n, key)

        calls.begin(step.n)
        if calls.has_effect:
            await work.effect("call", perform, request=step)
        return _append(step, await work.get("history"), work)

    async def run_step(run: Occurrence, work: UnitOfWork) -> model:
        return await add_step(model(order=ORDER, n=run.due.hour), work)

    return add_step, run_step


def _def_handlers(model, calls):
    def add_step(step: model, work: SyncUnitOfWork) -> model:
        calls.begin(step.n)
        if calls.has_effect:
            work.effect("call", lambda key: calls.perform(step.n, key), request=step)
        return _append(step, work.get("history"), work)

    def run_step(run: Occurrence, work: SyncUnitOfWork) -> model:
        return add_step(model(order=ORDER, n=run.due.hour), work)

    return add_step, run_step


def _append(step, history, work):
    history = history or {"id": "history", "steps": []}
    work.create({"id": f"step-{step.n}"})
    work.upsert(history | {"steps": [*history["steps"], step.n]})
    return step


def _model(trip):
    class Step(BaseModel):
        order: str
        n: int

        @model_validator(mode="after")
        def check(self):
            trip("validator", self.n)
            return self

        @property
        def owner(self) -> str:
            trip("property", self.n)
            return self.order

        @field_serializer("n")
        def write(self, n) -> int:
            trip("serializer", n)
            return n

    return Step


def _options(model, trip):
    """Return the decorator's options that make the consumer call each function."""

    def fields_of(delivery):
        return json.loads(delivery.body) if delivery.body else {"order": ORDER, "n": Occurrence.of(delivery).due.hour}

    def reader(name, value_of):
        def read(delivery):
            fields = fields_of(delivery)
            trip(name, fields["n"])
            return value_of(fields)

        return read

    def of_request(name, value):
        def read(request):
            trip(name, int(request.headers["idempotency-key"]))
            return value

        return read

    def respond(result):
        trip("respond", result["n"])
        return Answer(200, result)

    async def due(_now):
        for n in NUMBERS:
            trip("due", n)
            yield Occurrence("steps", due_time(n))

    return {
        "handler": {},
        "validator": {},
        "serializer": {},
        "property": {"partition": "owner"},
        "parse": {"parse": reader("parse", model.model_validate)},
        # No field is needed to identify the message, so it is parsed only for the handler.
        "late parse": {
            "parse": reader("late parse", model.model_validate),
            "partition": lambda delivery: fields_of(delivery)["order"],
        },
        "partition": {"partition": reader("partition", lambda fields: fields["order"])},
        "identity": {"identity": reader("identity", lambda fields: f"step-{fields['n']}")},
        "fingerprint": {"fingerprint": reader("fingerprint", lambda _: b"{}")},
        "meaning": {"meaning": reader("meaning", lambda _: ["step"])},
        "entity_id": {"entity_id": reader("entity_id", lambda fields: f"step-{fields['n']}")},
        "versions": {"versions": Versions(reader("versions", lambda fields: fields["n"]), entity=lambda _: "")},
        "Versions.of": {"versions": Versions(reader("Versions.of", lambda fields: fields["n"]), entity=lambda _: "e")},
        "Versions.entity": {
            "versions": Versions(lambda _: 1, entity=reader("Versions.entity", lambda fields: str(fields["n"])))
        },
        "subject_from": {"subject": "step", "subject_from": reader("subject_from", lambda _: "step")},
        "caller": {"caller": of_request("caller", "client")},
        "verify": {"verify": of_request("verify", True)},
        "handshake": {"handshake": of_request("handshake", None)},
        "respond": {"respond": respond},
        "due": {"due": due},
    }


class _HandlerCalls:
    """The functions that the library calls on the handler's behalf."""

    def __init__(self, app, functions, trip):
        self._app = app
        self._functions = functions
        self._trip = trip
        self._n = None
        self._performed = {}
        self._setting = app.setting("Region", check=self._check)
        self.has_effect = bool({"effect", "Effect.look_up"} & {*functions})

        effects = {"effects": [Effect(name="call", look_up=self._look_up, deadline=timedelta(seconds=1))]}
        self.options = {"setting.check": {}, "dependency.factory": {}, "effect": effects, "Effect.look_up": effects}

    def begin(self, n):
        self._trip("handler", n)
        self._n = n
        if "setting.check" in self._functions:
            assert self._setting.value
        if "dependency.factory" in self._functions:
            assert self._app.dependency(lambda: self._trip("dependency.factory", n)).value is None

    def perform(self, n, key):
        self._trip("effect", n)
        self._performed[key] = n
        if "Effect.look_up" in self._functions:
            raise TransientFailure("The response was lost.")

    def _check(self, _value):
        self._trip("setting.check", self._n)
        return True

    async def _look_up(self, key):
        if key not in self._performed:
            return None
        self._trip("Effect.look_up", self._performed[key])
        return Done(None)
