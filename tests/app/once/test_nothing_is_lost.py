"""What becomes of a message under each trigger and fault, beside the same function without `once`."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from shared.app import IdempotentApp
from shared.testing import Harness

from .triggers import TRIGGERS, Storage, looping, swallowing

DONE, PARKED, LOST = "done", "parked", "lost"
KEPT = "kept"
"""The message is dead-lettered or still being retried, or its sender has been told that it failed."""
TRIES = 5

HOSTS = {
    # The trigger, its retry policy, and what the host does with a failed invocation.
    "Storage queue": ("Storage queue", None, "keeps"),
    "Service Bus": ("Service Bus", None, "keeps"),
    "Event Grid": ("Event Grid", None, "keeps"),
    "Blob": ("Blob", None, "keeps"),
    "Durable activity": ("Durable activity", None, "reports"),
    "HTTP": ("HTTP", None, "reports"),
    "HTTP streams": ("HTTP streams", None, "reports"),
    "Event Hubs": ("Event Hubs", "-1", "keeps"),
    "Kafka": ("Kafka", "-1", "keeps"),
    "Change feed": ("Change feed", "-1", "keeps"),
    "Timer": ("Timer", "4", "drops"),
    "SQL": ("SQL", None, "drops"),
}
FATES = {
    # The fault, and the message's fate if the host keeps, reports or (after retries) drops a failure.
    "none": (DONE, DONE, DONE),
    "raises": (DONE, DONE, DONE),
    "is cancelled": (DONE, DONE, DONE),
    "crashes": (DONE, DONE, DONE),
    "bad message": (PARKED, KEPT, PARKED),
    "wrong field in identity": (PARKED, KEPT, PARKED),
    "wrong method in identity": (KEPT, KEPT, PARKED),
    "missing import in identity": (KEPT, KEPT, PARKED),
    "outage in identity": (DONE, DONE, PARKED),
    "store is down": (DONE, DONE, DONE),
    "store is down, bad message": (PARKED, KEPT, PARKED),
    "store is down, exceptions are only logged": (DONE, DONE, DONE),
}
PARKS_FAULTS = ("Event Grid", "Event Hubs", "Kafka", "Change feed")
"""A fault that lasts would make these hosts drop the message after a day, or block its partition."""
STOPS_AFTER = {
    "repeat": (),
    "stop": ("is cancelled", "crashes"),
    "stop_on_error": ("raises", "is cancelled", "crashes"),
}


class Crash(BaseException):
    pass


ERRORS = {"raises": ValueError, "is cancelled": asyncio.CancelledError, "crashes": Crash}


class Scenario:
    """One function app. A fault of the function or of a service lasts for the first delivery."""

    def __init__(self, host, fault, is_async, in_doubt=None):
        """Without `in_doubt`, the function is not protected."""
        name, retries, self.on_failure = HOSTS[host]
        self.trigger, self.fault = TRIGGERS[name], fault
        self.deliveries = self.done = 0
        app = IdempotentApp(strict=True)

        def work(message):
            return self._work()

        async def work_async(message):
            return self._work()

        function = work_async if is_async else work
        if in_doubt:
            function = app.once("work", identity=self._identity, fingerprint="content", caller=None, in_doubt=in_doubt)(
                function
            )
        if self.trigger.is_batch:
            function = looping(function, is_async)
        if "only logged" in fault:
            function = swallowing(function, is_async)
        self.function = self.trigger.declare(app)(function)
        if retries:
            app.retry(strategy="fixed_delay", max_retry_count=retries, delay_interval="00:00:01")(self.function)
        self.harness = Harness(app)
        self.storage = Storage(self.harness) if in_doubt else SimpleNamespace()

    def _work(self):
        if self.fault in ERRORS and self.deliveries == 1:
            raise ERRORS[self.fault]
        self.done += 1
        return self.trigger.response and self.trigger.response()

    def _identity(self, _message):
        if self.fault == "wrong field in identity":
            return {}["id"]
        if self.fault == "wrong method in identity":
            return TRIGGERS["Service Bus"].message("a").get_json()
        if self.fault == "missing import in identity":
            raise NameError
        if self.fault == "outage in identity" and self.deliveries == 1:
            raise ConnectionError
        return None if "bad message" in self.fault else "a"

    async def deliver(self):
        """Return whether the invocation has succeeded."""
        self.deliveries += 1
        self.storage.is_down = "store is down" in self.fault and self.deliveries == 1
        message = self.trigger.message("a")
        try:
            result = await self.harness.call(self.function, [message] if self.trigger.is_batch else message)
        except (Exception, asyncio.CancelledError):  # noqa: BLE001 - the host catches everything
            return False
        return not self.trigger.response or result.status_code < 400

    async def fate(self):
        is_acknowledged = False
        while not is_acknowledged and self.deliveries < TRIES:
            with suppress(Crash):  # Every host delivers the message again after a crash.
                is_acknowledged = await self.deliver()
        if self.done:
            return DONE
        if self.on_failure == "reports":  # A client or an orchestrator takes success to mean that the work is done.
            return LOST if is_acknowledged else KEPT
        if self.harness.rejected():
            return PARKED
        return LOST if is_acknowledged or self.on_failure == "drops" else KEPT


@pytest.mark.parametrize("fault", FATES)
@pytest.mark.parametrize("in_doubt", STOPS_AFTER)
@pytest.mark.parametrize("host", HOSTS)
async def test_no_work_is_lost_that_the_plain_function_would_have_done(host, in_doubt, fault):
    on_failure = HOSTS[host][2]
    expected = FATES[fault][["keeps", "reports", "drops"].index(on_failure)]
    if fault == "missing import in identity" and host in PARKS_FAULTS:
        expected = PARKED
    if fault == "outage in identity" and host == "SQL" and in_doubt != "repeat":
        expected = DONE  # The parked helper raises, so the trigger delivers the change again.
    if fault in STOPS_AFTER[in_doubt]:
        expected = KEPT if on_failure == "reports" else PARKED

    for is_async in (False, True):
        plain, protected = Scenario(host, fault, is_async), Scenario(host, fault, is_async, in_doubt)
        fate = await protected.fate()
        assert fate == expected
        assert (fate == LOST) == (await plain.fate() == LOST)

        if fate == DONE:
            await protected.deliver()
            assert protected.done == 1
