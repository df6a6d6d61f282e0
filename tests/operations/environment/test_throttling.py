"""Tests that commands limit their request rate on a large dead-letter queue, and retry throttled requests.

Service Bus Standard throttles a namespace that uses more than 1,000 credits per second.
"""

import asyncio
from collections import Counter
from itertools import count

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.aio import ServiceBusReceiver, ServiceBusSender
from azure.servicebus.exceptions import ServiceBusServerBusyError

from local.broker.requests import Requester, Response
from shared.operations.environment.throttle import Throttle
from shared.testing.fakes.loop import Loop
from tests.support.hotel import booking
from tests.support.terminal import WHY

MESSAGES = 300
"""Enough messages to need more than one receive request."""


def in_virtual_time(work):
    loop = Loop()
    task = loop.create_task(work)
    loop.run_until_idle()
    while not task.done():
        loop.advance_to(loop.next_timer())
        loop.run_until_idle()
    return task.result()


def test_ten_thousand_messages_leave_half_of_the_credits_to_the_app():
    throttle, spent = Throttle(), Counter()

    async def peek():
        spent[int(asyncio.get_running_loop().time())] += 250
        return [None] * 250

    async def read_a_queue():
        for _ in range(10):
            await throttle.call(peek)

    async def read_all():
        await asyncio.gather(*(read_a_queue() for _ in range(4)))

    in_virtual_time(read_all())
    assert (spent.total(), max(spent.values())) == (10_000, 500)


def test_endless_throttling_is_reported():
    async def busy():
        raise ServiceBusServerBusyError

    with pytest.raises(ServiceBusServerBusyError):
        in_virtual_time(Throttle().call(busy))


async def test_every_kind_of_throttled_request_is_retried(hotel, monkeypatch):
    await hotel.dead_letter(*(ServiceBusMessage(booking(str(n)), message_id=f"m{n}") for n in range(MESSAGES)))
    monkeypatch.setattr("shared.operations.environment.throttle._RETRY_DELAYS", (0.01,) * 3)
    create, peeks, peeked = Requester.__init__, count(1), []

    def with_throttling(self, handler, find_responder):
        def handle(request):
            if "peek" not in request.operation:
                return handler(request)
            if next(peeks) % 3 == 0:
                return Response(503, "Throttled, code 50009.", "com.microsoft:server-busy")
            response = handler(request)
            peeked.extend((response.body or {}).get("messages", []))
            return response

        create(self, handle, find_responder)

    def busy_once(cls, name):
        method, calls = getattr(cls, name), count()

        async def call(*arguments, **options):
            if next(calls) == 1:
                raise ServiceBusServerBusyError
            return await method(*arguments, **options)

        monkeypatch.setattr(cls, name, call)

    monkeypatch.setattr(Requester, "__init__", with_throttling)
    busy_once(ServiceBusSender, "send_messages")
    busy_once(ServiceBusReceiver, "receive_messages")
    busy_once(ServiceBusReceiver, "complete_message")
    assert (await hotel.cli.json("dead-letters", "show", f"bookings:{MESSAGES}"))["next_step"]
    assert len(peeked) == 1
    done = await hotel.cli.json("dead-letters", "resubmit", "--consumer", "bookings", *WHY)
    assert (done["counts"], hotel.counts()) == ({"resubmitted": MESSAGES}, (MESSAGES, 0))
