"""Apps whose own code raises an exception, for every kind of trigger and every function that an app supplies."""

from functools import partial

import azure.functions as func
from pydantic import BaseModel, computed_field, field_serializer, field_validator

from shared.app import IdempotentApp, Topology
from shared.idempotency import Effect, Occurrence
from shared.testing import Harness
from shared.testing.fakes.sandbox import START
from tests.app.once.triggers import TRIGGERS

MARK = "private@example.org"
EVENT = {"id": "e", "topic": "/t", "subject": "/s", "eventTime": "2026-01-01T00:00:00Z", "eventType": "t", "data": {}}


class Bug(Exception):
    count = 0

    def __init__(self):
        super().__init__(MARK)
        Bug.count += 1


def fail(*_):
    raise Bug


async def fail_async(*_):
    fail()


async def fail_to_yield(_):
    yield fail()


class Unreadable(BaseModel):
    n: int = 0
    _validate = field_validator("n")(lambda _: fail())


class Unwritable(BaseModel):
    n: int = 0
    _serialize = field_serializer("n")(lambda _: fail())


class Uncomputable(BaseModel):
    @computed_field
    def n(self) -> int:
        raise TypeError(Bug())


async def succeeds(message: dict, work):
    return {}


async def fails(message: dict, work):
    fail()


def fails_in_thread(message: dict, work):
    fail()


def state_fails(message: dict):
    fail()


async def run_fails(occurrence: Occurrence, work):
    fail()


async def reads_model(message: Unreadable, work):
    pass


async def returns_model(message: dict, work):
    return Unwritable()


async def writes_model(message: dict, work):
    work.upsert({"id": "a", "model": Unwritable()})


async def effect_fails(message: dict, work):
    await work.effect("call", fail_async, request=message)


async def effect_times_out(message: dict, work):
    async def call(_):
        raise TimeoutError

    await work.effect("call", call, request=message)


async def effect_returns_model(message: dict, work):
    async def call(_):
        return Unwritable()

    await work.effect("call", call, request=message)


async def effect_requests_model(message: dict, work):
    await work.effect("call", fail_async, request=Uncomputable())


async def fails_after_effect(message: dict, work):
    async def call(_):
        return "done"

    await work.effect("call", call, request=message)
    fail()


def send(harness, **fields):
    return harness.send("in", {"n": 1}, message_id="m", **fields)


def post(harness, body=None):
    return harness.request("POST", "in", body or {"n": 1}, idempotency_key="k")


def run_timer(harness):
    return harness.run_timer("in", START)


KINDS = {
    "queue": (lambda app: partial(app.on_queue, "in"), send),
    "subscription": (lambda app: partial(app.on_subscription, "in", "all"), send),
    "session": (lambda app: partial(app.on_queue, "in", sessions=True), partial(send, session_id="p")),
    "hub": (lambda app: partial(app.on_event_hub, "in"), send),
    "latest state": (lambda app: partial(app.on_event_hub, "in", latest_state=True), send),
    "timer": (lambda app: partial(app.on_timer, "0 0 * * * *", name="in"), run_timer),
    "route": (lambda app: partial(app.on_http, "in"), post),
    "webhook": (lambda app: partial(app.on_webhook, "in", identity="n"), post),
    "Event Grid": (lambda app: partial(app.on_webhook, "in"), partial(post, body=[EVENT])),
}
"""For each kind of consumer, its decorator and the function that delivers a message to it."""
WITH_EFFECT = {"effects": [Effect(name="call")]}
OTHER_CODE = {
    **{option: (succeeds, {option: fail}) for option in ("identity", "partition", "parse", "fingerprint", "meaning")},
    "def handler": (fails_in_thread, {}),
    "transient": (fails, {"transient": [Bug]}),
    "validator": (reads_model, {}),
    "result": (returns_model, {}),
    "document": (writes_model, {}),
    "effect": (effect_fails, WITH_EFFECT),
    "effect's result": (effect_returns_model, WITH_EFFECT),
    "effect's request": (effect_requests_model, WITH_EFFECT),
    "after an effect": (fails_after_effect, WITH_EFFECT),
    "look-up": (effect_times_out, {"effects": [Effect(name="call", look_up=fail_async)]}),
}


def consumer(kind, handler, **options):
    """Return a function that declares the consumer on an app, and returns the function that delivers to it."""

    def declare(app):
        decorator, deliver = KINDS[kind]
        container = app.container("c", partition_key="/p")
        decorator(app)(**{"container": container, "partition": lambda _: "p"} | options)(handler)
        return deliver

    return declare


def protected(kind, code=fail, **options):
    def declare(app):
        trigger = TRIGGERS[kind]
        defaults = {"identity": lambda _: "id", "fingerprint": "content", "caller": None, "in_doubt": "repeat"}

        @app.once("work", **defaults | options)
        def work(message):
            code()

        def batch(message):
            work(message[0])

        function = trigger.declare(app)(batch if trigger.is_batch else work)
        retries = {"Timer": "5", "Event Hubs": "-1", "Kafka": "-1", "Change feed": "-1"}.get(kind)
        if retries:
            app.retry(strategy="fixed_delay", max_retry_count=retries, delay_interval="00:01:00")(function)
        return lambda harness: harness.call(work, trigger.message("id"))

    return declare


HANDLERS = {"latest state": state_fails, "timer": run_fails}
CASES = {
    **{kind: consumer(kind, HANDLERS.get(kind, fails)) for kind in KINDS},
    **{
        f"{kind}, {code}": consumer(kind, handler, **options)
        for kind in ("queue", "route")
        for code, (handler, options) in OTHER_CODE.items()
    },
    "session, identity": consumer("session", succeeds, identity=fail),
    "queue, subject_from": consumer("queue", succeeds, subject="a", subject_from=fail),
    "timer, due": consumer("timer", run_fails, due=fail_to_yield),
    "route, respond": consumer("route", succeeds, respond=fail),
    "route, caller": consumer("route", succeeds, caller=fail),
    "webhook, verify": consumer("webhook", succeeds, verify=fail, auth_level=func.AuthLevel.ANONYMOUS),
    "webhook, handshake": consumer("webhook", succeeds, handshake=fail),
    **{f"once, {kind}": protected(kind) for kind in TRIGGERS},
    "once, stop_on_error": protected("Service Bus", in_doubt="stop_on_error"),
    "once, identity": protected("Service Bus", identity=fail),
    "once, fingerprint": protected("Service Bus", fingerprint=fail),
    "once, fingerprint's result": protected("Service Bus", fingerprint=lambda _: Unwritable()),
}


def harness_for(declare):
    app = IdempotentApp(database="d", topology=Topology.from_json({}))
    deliver = declare(app)
    return Harness(app, real_effects=True), deliver
