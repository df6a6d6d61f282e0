"""Tests which messages are treated as duplicates, and how many store round trips the check takes."""

import asyncio
import json
from dataclasses import replace

import pytest
from pydantic import BaseModel

from shared.app import DeclarationError, GitHubSignature, IdempotentApp
from shared.idempotency import (
    ApplicationProperty,
    BodyField,
    Delivery,
    Duplicate,
    Header,
    Ignore,
    Include,
    LikelyMistake,
    Malformed,
    NoStableKey,
    Processed,
    Rejected,
    SystemProperty,
    TransientFailure,
)
from shared.idempotency.keys.key import NO_ID_RETURNED
from shared.testing import Harness
from shared.transports import http
from shared.transports.event_formats.cloud_events import deliveries_in
from shared.transports.resubmission import as_first_sent, producer_properties, sent_again
from tests.support.logged_warnings import logged_warnings
from tests.support.receiver import STRUCTURED, Receiver, encoded, event, request

BINARY = {f"ce-{name}": value for name, value in event().items()}
REPLY = {"originalMessageId": "request"}


@pytest.mark.parametrize(
    ("body", "more"),
    [
        ({}, {}),
        (event(data={}), {}),
        (event(data="a", datacontenttype="text/plain"), {"content_type": STRUCTURED}),
        ([event("1"), event("2")], {}),
        ({}, {"properties": BINARY}),
        (event(data={}), {"properties": BINARY}),
    ],
)
async def test_an_ordinary_new_message_costs_one_round_trip(body, more):
    receiver = Receiver(fingerprint=Ignore("at"))
    assert set((await receiver.send(body, **more)).split()) == {"Processed"}
    assert receiver.store_calls == 1


@pytest.mark.parametrize(("legacy_markers", "calls"), [(True, 2), (False, 1)])
async def test_a_batch_with_a_former_identity_costs_one_more_read(legacy_markers, calls):
    receiver = Receiver(legacy_markers=legacy_markers)
    assert await receiver.send(b"\xef\xbb\xbf" + encoded([event("1"), event("2")])) == "Processed Processed"
    assert receiver.store_calls == calls


async def test_later_messages_wait_while_a_legacy_marker_cannot_be_read(monkeypatch):
    async def outage(*_, **__):
        raise TransientFailure("down")

    receiver = Receiver()
    monkeypatch.setattr(type(receiver.store), "read", outage)
    (reply,) = deliveries_in(Delivery(source="q", message_id="1", body=b"", properties=REPLY))
    with pytest.raises(TransientFailure):
        await receiver.consumer.consume_all([reply, Delivery(source="q", message_id="2", body=b"")])
    assert receiver.processed == []


async def test_a_large_batch_lets_other_invocations_run():
    seen = []
    batch = asyncio.create_task(Receiver(partition=seen.append).send([event(str(n)) for n in range(300)]))
    await asyncio.sleep(0)
    assert 0 < len(seen) < 300
    await batch


async def test_original_message_id_is_ignored_by_default():
    receiver = Receiver()
    assert await receiver.send({}, "request") == "Processed"
    assert [await receiver.send({}, id, properties=REPLY) for id in "121"] == ["Processed", "Processed", "Duplicate"]
    resubmitted = REPLY | sent_again(receiver.processed[1], "q", "c")
    assert await receiver.send({}, "resubmitted-1", properties=resubmitted) == "Duplicate"
    assert producer_properties(resubmitted) == REPLY


def test_resubmission_keeps_the_device_but_cannot_override_it():
    device = SystemProperty("iothub-connection-device-id")
    first = Delivery(source="h", message_id="1", body=b"", system_properties={device.name: "a"})
    again = Delivery(source="h", message_id="new", body=b"", properties=sent_again(first, "h", "c"))
    assert (device(as_first_sent(again)), SystemProperty("message-id")(as_first_sent(again))) == ("a", "1")
    assert device(as_first_sent(replace(again, system_properties={device.name: "b"}))) == "b"


@pytest.mark.parametrize(
    ("fields", "data"),
    [
        ({"datacontenttype": "application/xml", "data": '<a b="é"/>\n'}, '<a b="é"/>\n'.encode()),
        ({"datacontenttype": "text/plain; charset=utf-8", "data": '{"n": 1}'}, b'{"n": 1}'),
        ({"datacontenttype": "text/plain", "data": {"n": 1}}, b'{"n": 1}'),
        ({"datacontenttype": "Application/LD+JSON; v=1", "data": "a"}, b'"a"'),
        ({"data": "a", "data_base64": None}, b'"a"'),
        ({"data": None, "data_base64": "/w=="}, b"\xff"),
        ({"specversion": "0.3", "data": 1}, b"1"),
    ],
)
async def test_an_event_has_the_same_data_in_both_modes(fields, data):
    receiver = Receiver()
    assert await receiver.send(event(**fields), "1", content_type=STRUCTURED) == "Processed"
    assert await receiver.send(data, "2", properties=BINARY) == "Duplicate"
    assert receiver.processed[0].body == data


@pytest.mark.parametrize(
    ("body", "more"),
    [
        *[(event(specversion=version), {}) for version in ("2.0", "", 1.0, None, [])],
        *[(event(data_base64=value), {}) for value in ("!", "é", 7)],
        *[(body, {"content_type": STRUCTURED}) for body in (b"", b"{", b"{}", b"[]", b"\xff", b"7")],
        (event(specversion="0.3", datacontentencoding="base64"), {}),
        (event(data=1, data_base64=""), {}),
        (event(data="\ud800", datacontenttype="text/plain"), {}),
        ({"specversion": "1.0", "id": "e"}, {}),
        ({}, {"properties": BINARY | {"ce-specversion": "2.0"}}),
        ({}, {"properties": {"ce-specversion": "1.0"}}),
    ],
)
async def test_an_unreadable_event_is_never_a_plain_message(body, more):
    assert await Receiver().send(body, **more) == "Malformed"


@pytest.mark.parametrize(
    "body", [{"specversion": "1.0", "title": "a"}, {"specversion": "2.1", "id": "manual"}, [{"specversion": 3}]]
)
async def test_a_body_with_a_specversion_of_its_own_is_a_plain_message(body):
    receiver = Receiver()
    assert [await receiver.send(body), await receiver.send(body)] == ["Processed", "Duplicate"]
    assert (receiver.processed[0].message_id, receiver.processed[0].body) == ("m", encoded(body))


@pytest.mark.parametrize(
    ("identity", "outcome"),
    [
        (("nan", 7), "Processed"),
        (("nan",), "NoStableKey"),
        (("nan", "nan"), "NoStableKey"),
        (("NaN", 7), "NoStableKey"),
    ],
)
async def test_nan_is_a_word_only_beside_another_part(identity, outcome):
    assert await Receiver(identity=lambda _: identity).send({}) == outcome


@pytest.mark.parametrize(("ignored", "second"), [((), Rejected), (("attempt",), Duplicate)])
async def test_a_query_parameter_that_changes_on_a_retry_can_be_left_out(ignored, second):
    consumer = Receiver().consumer
    for attempt, outcome in enumerate([Processed, second]):
        sent = request({}, {"Idempotency-Key": "k"}, f"attempt={attempt}")
        assert isinstance(await consumer.consume(http.delivery(sent, "r", credential_parameters=ignored)), outcome)


@pytest.mark.parametrize(
    "id",
    [
        *("<nil>", " (null) ", "%!s(<nil>)", "NaN", "System.Object", "System.Byte[]", "[object Object]", "[B@1b6d3586"),
        *("java.lang.Object@4554617c", "com.shop.OrderId@4554617c", "Optional.empty", "<function uuid4 at 0x7f00>"),
        *("System.Func`1[System.Guid]", "\u200b", "\ufeff\x00 ", "\u3164", "\ufe0f"),
    ],
)
async def test_a_placeholder_id_is_rejected(id):
    assert await Receiver().send({}, id) == "NoStableKey"


@pytest.mark.parametrize("id", ["0", "Nan", "<1@example.com>", "System.Order.7", "order@1234abcd", "\u200b1", "注文"])
async def test_an_unusual_but_real_id_is_accepted(id):
    assert await Receiver().send({}, id) == "Processed"


@pytest.mark.parametrize(
    ("fingerprint", "first", "second", "is_copy"),
    [
        (Ignore("a.t"), {"a": [{"t": 1, "n": 1}]}, {"a": [{"n": 1.0}]}, True),
        (Ignore("a.t"), {"a": {"t": 1}, "t": 1}, {"a": {"t": 1}, "t": 2}, False),
        (Ignore("/a.b"), {"a.b": 1}, {"a.b": 2}, True),
        (Ignore("t"), b'{"n": 0.10000000000000000001}', b'{"n": 0.1}', False),
        (Ignore("t"), {"n": 1}, {"n": "1"}, False),
        (Ignore("t"), b"one", b"two", False),
        (Include("a.n"), {"a": {"n": {"x": 1}, "t": 1}, "t": 1}, {"a": {"n": {"x": 1}}}, True),
        (Include("a.n"), {"a": {"n": {"x": 1}}}, {"a": {"n": {"x": 2}}}, False),
        (Include("a.typo"), {"a": {"n": 1}}, {"a": {"n": 2}}, False),
        (Include("p", "typo"), {"p": 1, "n": 1}, {"p": 1, "n": 2}, True),
        (Include(), b"one", b"two", True),
    ],
)
async def test_only_the_declared_fields_are_compared(fingerprint, first, second, is_copy):
    receiver = Receiver(fingerprint=fingerprint)
    await receiver.send(first)
    assert await receiver.send(second) == ("Duplicate" if is_copy else "FingerprintMismatch")
    for changed in (None, Ignore("other")):
        assert await Receiver(store=receiver.store, fingerprint=changed).send(first) == "Duplicate"


@pytest.mark.parametrize(
    ("fingerprint", "items", "path"),
    [
        (Include("shop", "/items/0/paid"), [{"paid": True}], "/items/0/paid"),
        (Include("items.0.paid"), [{"paid": True}], "/items/0/paid"),
        (Include("/items/sizes/1"), [{}, {"sizes": [7, 8]}], "/items/sizes/1"),
    ],
)
async def test_an_array_index_in_include_fails_the_message(fingerprint, items, path):
    receiver = Receiver(fingerprint=fingerprint)
    message = Delivery(source="q", message_id="m", body=json.dumps({"shop": "s1", "items": items}).encode())

    with pytest.raises(LikelyMistake, match=f"{path} in Include.*Leave the index out"):
        await receiver.consumer.consume(message, retry_budget=0)
    assert receiver.processed == []


@pytest.mark.parametrize(
    ("fingerprint", "items"),
    [
        (Include("shop", "/items/paid"), [{"paid": True}]),
        (Include("/items/52"), [{}, {"52": "a field with a numeric name"}]),
        (Include("/items/52"), [[{"52": "in a nested array"}]]),
        (Include("/items/52"), []),
        (Include("/items/0/at"), {"1": {"at": 1}}),
        (Ignore("/items/0/at"), [{"at": 1}]),
    ],
)
async def test_a_path_that_cannot_hide_a_difference_is_accepted(fingerprint, items):
    receiver = Receiver(fingerprint=fingerprint)
    with logged_warnings() as warnings:
        outcomes = [await receiver.send({"shop": "s1", "items": items}) for _ in range(2)]

    assert (outcomes, warnings) == (["Processed", "Duplicate"], [])


@pytest.mark.parametrize(
    ("bodies", "advice", "fingerprint"),
    [
        ((b'{"n": 1, "t": 1}', b'{"n": 1, "t": 2}'), "exclude it with fingerprint=Ignore(...).", Ignore("t")),
        ((b"n=1&t=1", b"n=1&t=2"), "a function that returns the body without it.", lambda it: it.body[:3]),
    ],
    ids=["JSON", "form"],
)
async def test_the_advice_for_copies_that_differ_works_for_their_format(bodies, advice, fingerprint):
    deliveries = [Delivery(source="q", message_id="m", body=body) for body in bodies]
    _, rejected = await Receiver().consumer.consume_all(deliveries)
    assert advice in rejected.description
    assert "identity= that tells them apart" in rejected.description
    receiver = Receiver(fingerprint=fingerprint)
    assert [await receiver.send(body) for body in bodies] == ["Processed", "Duplicate"]


async def test_a_multipart_boundary_does_not_count():
    receiver, outcomes = Receiver(), []
    for boundary, value in (("aa", 1), ("bbb", 1), ("c", 2)):
        body = f"--{boundary}\r\n\r\n{value}\r\n--{boundary}--".encode()
        outcomes.append(await receiver.send(body, content_type=f'multipart/form-data; boundary="{boundary}"'))
    assert outcomes == ["Processed", "Duplicate", "FingerprintMismatch"]


def test_a_selector_error_names_the_field_or_position():
    delivery = Delivery(source="q", message_id="m", body=b'{"a/b": [7]}')
    assert BodyField("/a~1b/0")(delivery) == 7
    with pytest.raises(NoStableKey, match=r"no body field 'a\.id'"):
        BodyField("a.id")(delivery)
    with pytest.raises(Malformed, match="line 2, column 1"):
        BodyField("id")(replace(delivery, body=b"{\nsecret"))


class Invoice(BaseModel):
    number: str | None = None


def harness_with(identity, message_type=dict):
    async def handler(message: message_type, work):
        return {}

    app = IdempotentApp(database="d")
    options = {"container": app.container("c", partition_key="/p"), "partition": lambda _: "p", "identity": identity}
    app.on_queue("queue", function_name="queue", **options)(handler)
    app.on_http("route", function_name="route", **options)(handler)
    return Harness(app)


@pytest.mark.parametrize(
    ("identity", "message_type", "body", "cause"),
    [
        ("number", dict, {"Number": "1"}, "for 'number'."),
        ("number", dict, {"number": ""}, "for 'number'."),
        ("number", dict, {"number": []}, "for 'number'."),
        ("number", Invoice, {"no": "1"}, "for 'number'."),
        (("year", "number"), dict, {}, "for 'year' and 'number'."),
        (("year", "number"), dict, {"year": 0}, "for 'number'."),
        (BodyField("number"), dict, {"number": ""}, "for body field 'number'."),
        (lambda _: None, dict, {}, NO_ID_RETURNED),
        (lambda _: (None, ""), dict, {}, NO_ID_RETURNED),
        (("year", lambda _: None), dict, {"year": 2026}, "Part 2"),
    ],
)
async def test_the_rejection_says_what_a_declared_identity_lacks(identity, message_type, body, cause):
    harness = harness_with(identity, message_type)

    outcome = await harness.send("queue", body, message_id="m")
    assert outcome.reason == "NoStableKey"
    assert cause in outcome.description

    problem = (await harness.request("POST", "route", body, idempotency_key="k")).json()
    assert problem["type"].endswith("key-unusable")
    assert cause.replace(NO_ID_RETURNED, "The request lacks the value that identifies it.") in problem["detail"]
    assert "Idempotency-Key" not in str(problem)


@pytest.mark.parametrize("number", [0, "0", ["a", 0]])
async def test_a_falsy_value_is_not_a_missing_identity(number):
    assert isinstance(await harness_with("number").send("queue", {"number": number}), Processed)


async def test_once_says_that_its_identity_function_returned_nothing():
    app = IdempotentApp()
    work = app.once("work", identity=lambda invoice: invoice.get("number"), fingerprint="content", in_doubt="repeat")(
        lambda invoice: None
    )
    harness = Harness(app)
    with pytest.raises(NoStableKey):
        await harness.call(work, {"Number": "1"})
    assert [rejected.description for rejected in harness.rejected()] == [NO_ID_RETURNED]


@pytest.mark.parametrize(
    ("decorator", "options", "remedy"),
    [
        ("on_queue", {"identity": Header("X-Id")}, "ApplicationProperty"),
        ("on_webhook", {"identity": ("id", ApplicationProperty("id"))}, "Header"),
        ("on_queue", {"identity": ()}, "at least one"),
        ("on_queue", {"fingerprint": ["sentTime"]}, "Ignore"),
        ("on_http", {"headers": ["Authorization"]}, "credential"),
        ("on_http", {"headers": "X-Id"}, "list"),
        ("on_webhook", {"verify": "secret"}, "function"),
        ("on_webhook", {"verify": GitHubSignature}, "secret"),
    ],
)
def test_a_wrong_declaration_fails_at_import(decorator, options, remedy):
    async def handler(message: dict, work):
        pass

    app = IdempotentApp(database="d")
    container = app.container("c", partition_key="/p")
    with pytest.raises(DeclarationError, match=remedy):
        getattr(app, decorator)("source", container=container, partition="p", **options)(handler)
