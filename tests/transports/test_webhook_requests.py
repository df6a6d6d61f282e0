"""Tests how webhooks handle oversized, invalid, unauthenticated and empty requests.

The tests check which requests get an error response, which are stored for an operator to review (parked), and that
credentials are never stored.
"""

import hmac

import pytest

from shared.idempotency import Create, Header, Processed, Refused, TransientFailure
from shared.parking.rows import row_of
from shared.transports import http, http_resource
from shared.transports.event_formats.cloud_events import MAX_EVENTS
from shared.transports.http_answers import Answer
from shared.transports.signatures import GitHubSignature, StripeSignature
from shared.transports.webhooks import MAX_REQUEST_BYTES, parked_deliveries
from tests.support.clock import ManualClock
from tests.support.http_requests import problem_in
from tests.support.http_shop import Shop
from tests.support.logged_warnings import logged_warnings
from tests.support.receiver import STRUCTURED, Receiver, encoded, event, request

GRID = {"id": "g", "topic": "/s", "eventType": "t", "eventTime": "2026-01-31T12:00:00Z", "data": {}}


async def refuse(*_):
    raise Refused("No.")


@pytest.mark.parametrize("first", [event(), GRID])
async def test_an_oversized_request_is_refused_at_once(first):
    receiver = Receiver()
    assert await receiver.post(request([first, *range(MAX_EVENTS)])) == 413
    assert await receiver.post(request(encoded(first).ljust(MAX_REQUEST_BYTES + 1))) == 413
    assert (receiver.events, receiver.parked) == ([], {})


async def test_an_oversized_batch_from_a_broker_is_one_rejection():
    assert await Receiver().send([event(), *range(MAX_EVENTS)]) == "TooLarge"


async def test_the_body_limit_applies_to_each_event_of_a_batch():
    receiver = Receiver(max_body_bytes=10)
    assert (
        await receiver.post(request(encoded([event("1"), event("2", data="x" * 10)]).ljust(MAX_REQUEST_BYTES))) == 204
    )
    assert (len(receiver.processed), [each.reason for each in receiver.parked.values()]) == (1, ["TooLarge"])


@pytest.mark.parametrize("first", [event(), GRID])
async def test_invalid_elements_of_a_batch_are_parked_once(first):
    receiver = Receiver()
    assert await receiver.post(request([first, *range(MAX_EVENTS - 1)])) == 204
    (parked,) = receiver.parked.values()
    assert (len(receiver.processed), parked.reason) == (1, "Malformed")
    assert parked.delivery.body == encoded([*range(MAX_EVENTS - 1)]).replace(b" ", b"")


@pytest.mark.parametrize(
    "headers",
    [
        {"Transfer-Encoding": "chunked"},
        {"Content-Length": "12"},
        {"Content-Length": "0", "x-ms-transfer-mode": "chunked"},
    ],
)
async def test_a_dropped_body_is_never_acknowledged(headers):
    receiver, dropped = Receiver(), request(b"", headers | {"Idempotency-Key": "k"}, id="a")
    route = http.HttpConsumer("r", receiver.consumer, lambda result: Answer(200, result))
    resource = http_resource.HttpResource("r/{id}", receiver.store, bool, dict, lambda *_: {})
    assert await receiver.post(dropped) == 411
    assert (
        (await http.consume(route, dropped)).status_code
        == (await http_resource.put(resource, dropped)).status_code
        == 411
    )
    assert (receiver.events, receiver.parked) == ([], {})
    assert (await http.consume(route, request(b"", {"Idempotency-Key": "k"}, method="DELETE"))).status_code == 200


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH"])
@pytest.mark.parametrize("headers", [{}, {"Content-Length": "0"}])
async def test_a_route_processes_a_request_without_a_body(method, headers):
    receiver = Receiver()
    route = http.HttpConsumer("r", receiver.consumer, lambda result: Answer(200, result))
    response = await http.consume(route, request(b"", headers | {"Idempotency-Key": "k"}, method=method))
    assert (response.status_code, [each.body for each in receiver.processed]) == (200, [b""])


async def test_a_put_without_a_body_is_malformed_and_changes_nothing():
    shop, headers = Shop(), {"If-Match": "*"}
    await shop.customers.commit("c", [Create("c", {"name": "Ada"})])
    before = await shop.customers.read("c", "c")
    assert problem_in(await shop.put("customers", request(b"", headers, method="PUT", id="c"))) == (400, "malformed")
    assert await shop.customers.read("c", "c") == before


async def test_a_webhook_processes_a_binary_event_without_a_body():
    receiver = Receiver()
    assert await receiver.post(request(b"", {f"ce-{name}": value for name, value in event().items()})) == 204
    assert (len(receiver.processed), receiver.parked) == (1, {})


@pytest.mark.parametrize(("headers", "reason"), [({}, "NoStableKey"), ({"Content-Type": STRUCTURED}, "Malformed")])
async def test_a_webhook_parks_other_requests_without_a_body_once(headers, reason):
    receiver = Receiver()
    assert await receiver.post(request(b"", headers), verify=GitHubSignature("s")) == 401
    assert receiver.parked == {}
    assert [await receiver.post(request(b"", headers)) for _ in range(2)] == [204, 204]
    assert (receiver.processed, [each.reason for each in receiver.parked.values()]) == ([], [reason])


async def test_binary_attributes_are_unquoted_and_percent_decoded():
    receiver = Receiver()
    for id in ("a%20%22b", r'"a \"b"', "%ff", "%fe"):
        headers = {f"ce-{name}": value for name, value in event(id).items()} | {"Content-Length": "0"}
        assert await receiver.post(request(b"", headers)) == 204
    assert [each.message_id for each in receiver.processed] == ['a "b']
    assert [each.reason for each in receiver.parked.values()] == ["NoStableKey"] * 2


async def test_a_failed_signature_check_stores_nothing():
    async def no(_):
        return False

    receiver = Receiver()
    for verify in (no, lambda _: None, lambda _: "wrong signature", GitHubSignature("s"), StripeSignature("s")):
        assert await receiver.post(request(event()), verify=verify) == 401
    assert (receiver.events, receiver.parked) == ([], {})


@pytest.mark.parametrize(("verdict", "is_reported"), [({"iban": "DE89"}, True), (False, False), ("", False)])
async def test_a_signature_check_that_returns_the_payload_is_reported_once(verdict, is_reported):
    receiver = Receiver()
    with logged_warnings() as warnings:
        assert [await receiver.post(request(event()), verify=lambda _: verdict) for _ in range(2)] == [401, 401]

    assert sum("returned a dict instead of True" in warning for warning in warnings) == is_reported
    assert not any("DE89" in warning for warning in warnings)


def test_githubs_published_example():
    signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
    check = GitHubSignature("It's a Secret to Everybody")
    assert check(request(b"Hello, World!", {"X-Hub-Signature-256": signature}))
    assert not check(request(b"Hello, World?", {"X-Hub-Signature-256": signature}))
    for unset in ("", "@Microsoft.KeyVault(VaultName=v;SecretName=s)"):
        with pytest.raises(TransientFailure):
            GitHubSignature(unset)(request(b""))


@pytest.mark.parametrize(
    ("header", "age", "valid"),
    [("t={},v1=é,v1={}", 299, True), ("t={},v1={}", 301, False), ("t={},v0={}", 0, False), ("t={}x,v1={}", 0, False)],
)
def test_stripe_signatures(header, age, valid):
    clock = ManualClock()
    at = int(clock.now().timestamp()) - age
    headers = {"Stripe-Signature": header.format(at, hmac.digest(b"s", b"%d.{}" % at, "sha256").hex())}
    assert StripeSignature("s", clock=clock)(request(b"{}", headers)) is valid


async def test_event_grid_is_refused_unless_it_is_an_allowed_origin():
    validation = request([{"data": {"validationCode": "c"}}], {"aeg-event-type": "SubscriptionValidation"})
    assert await Receiver().post(validation, allowed_origins=["partner.example"]) == 403


async def test_parked_events_keep_their_headers_but_no_credential():
    receiver = Receiver(handler=refuse, identity=Header("X-Id"))
    for id, tenant in ("1a", "1a", "2a", "2b"):
        sent = request({}, {"X-Id": id, "Authorization": "hush"}, "code=hush&pin=hush&v=1", tenant=tenant)
        assert await receiver.post(sent, credential_parameters=["pin"]) == 204
    parked = [each.delivery for each in receiver.parked.values()]
    assert [each.headers["x-id"] + each.properties["tenant"] for each in parked] == ["1a", "2a", "2b"]
    assert parked[0].query == {"v": ("1",)}
    assert "hush" not in str([row_of(each).entity for each in receiver.parked.values()])


@pytest.mark.parametrize("body", [event(data=event("inner")), [GRID]])
async def test_a_parked_event_is_processed_under_its_first_identity(body):
    broken, fixed = Receiver(handler=refuse), Receiver()
    await broken.post(request(body))
    (parked,) = broken.parked.values()
    assert await fixed.consumer.consume_all(parked_deliveries(fixed.webhook(), parked.delivery)) == [Processed(None)]
    await fixed.post(request(body))
    assert (len(fixed.processed), fixed.parked) == (1, {})


@pytest.mark.parametrize(("options", "is_split"), [({}, True), ({"identity": lambda _: "all"}, False)])
async def test_an_array_of_event_grid_is_split_unless_the_consumer_has_its_own_identity(options, is_split):
    events = [GRID, GRID | {"id": "h"}]
    receiver = Receiver(**options)

    await receiver.post(request(events))

    assert [delivery.body for delivery in receiver.processed] == ([b"{}"] * 2 if is_split else [encoded(events)])
