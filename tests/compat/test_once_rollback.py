"""Version 0.15.0 knows the copies of the calls that this version has recorded."""

import hashlib

import azure.functions as func
import pytest
from pydantic import BaseModel, SecretStr

from shared.app import IdempotentApp
from shared.idempotency import DeduplicationKey, Fingerprint
from shared.testing import Harness

MATCHES_ANY_CONTENT = "raw.v1:"


class Booking(BaseModel):
    seats: set[int]
    password: SecretStr


BODY = b'{"seats": [9, 10], "password": "open"}'


async def stored_key(harness):
    [store] = harness._sandbox.once.runtime.stores.values()
    id = f"marker-{DeduplicationKey.of('book', 'once', '7').digest}"
    return (await store.read(id, id)).body["marker"]


@pytest.mark.parametrize("fingerprint", ["first-argument", lambda booking, cents: booking])
async def test_a_helper_stores_its_fingerprint_where_that_version_does_not_compare_it(fingerprint):
    app = IdempotentApp()
    book = app.once("book", identity=lambda _: "7", fingerprint=fingerprint, in_doubt="repeat")(
        lambda booking, cents: 1
    )
    harness = Harness(app)
    await harness.call(book, {"seat": 9}, 500)

    key = await stored_key(harness)
    assert key["fingerprint"] == MATCHES_ANY_CONTENT
    assert key["selectedFingerprint"] == MATCHES_ANY_CONTENT + hashlib.sha256(b'{"seat": 9}').hexdigest()


@pytest.mark.parametrize(
    ("fingerprint", "hashed_by_that_version"),
    [
        ("content", BODY),
        (lambda message: message.get_body().decode(), BODY),
        (lambda _: {"light years": 1e23}, b'{"light years": 1e23}'),
        (lambda message: Booking(**message.get_json()), b'{"seats": [9, 10], "password": "**********"}'),
    ],
    ids=["content", "text", "a large float", "a model"],
)
async def test_a_function_with_a_trigger_stores_the_fingerprint_of_that_version(fingerprint, hashed_by_that_version):
    app = IdempotentApp()

    @app.queue_trigger("message", "bookings", "Storage")
    @app.once("book", identity=lambda _: "7", fingerprint=fingerprint, in_doubt="repeat")
    def book(message): ...

    harness = Harness(app)
    await harness.call(book, func.QueueMessage(body=BODY))
    assert (await stored_key(harness))["fingerprint"] == str(Fingerprint.of(hashed_by_that_version))
