"""One table of edge cases, with what must be observed under both `Harness` and `dev`."""

import runpy
from dataclasses import dataclass, field, replace
from pathlib import Path

from idempotent_consumers.testing import Message, Request

APP = Path(__file__).with_name("edge_app") / "function_app.py"
app = runpy.run_path(APP)["app"]
PAST_THE_WINDOW = 601


@dataclass
class Case:
    """`later` is sent after the duplicate detection window. A document is given as its count, or as its fields."""

    inputs: list
    documents: dict = field(default_factory=dict)
    rejected: list = field(default_factory=list)
    statuses: list = field(default_factory=list)
    later: list = field(default_factory=list)

    @property
    def expected(self):
        documents = {id: each if isinstance(each, dict) else {"count": each} for id, each in self.documents.items()}
        return {"documents": documents, "rejected": self.rejected, "statuses": self.statuses}


def observation(documents, rejected, statuses):
    found = {each["id"]: {k: v for k, v in each.items() if k not in ("id", "case", "padding")} for each in documents}
    return {"documents": found, "rejected": rejected, "statuses": statuses}


def addressed(name, inputs, first=0):
    """Give each input the case's partition, and an id that begins with the case's name."""
    for number, each in enumerate(inputs, first):
        body = each.body | {"case": name} if isinstance(each.body, dict) else each.body
        if isinstance(each, Request):
            yield replace(each, body=body, idempotency_key=each.idempotency_key or str(number))
        else:
            yield replace(each, body=body, message_id=f"{name}:{each.message_id or number}")


def send(source="in", message_id=None, **body):
    return Message(source, body, message_id=message_id)


def publish(*messages):
    return send(publish=list(messages))


def post(path="act", key=None, **body):
    return Request("POST", path, body, idempotency_key=key)


def same_id(to):
    """The messages share a partition key, because otherwise their order is not promised."""
    ids = {"first": "one", "second": "one", "last": "other"}
    common = {"to": to, "partition_key": "all"}
    return publish(*(common | {"id": id, "message_id": f"same id to {to}:{each}"} for id, each in ids.items()))


SENT = {"done": 1, "received": 1}
CASES = {
    "a message": Case([send()], {"done": 1}),
    "a refusal": Case([send(refuse=True)], rejected=["Refused"]),
    "a body that is not JSON": Case([Message("in", b"{")], rejected=["Malformed"]),
    "a late copy": Case([send(message_id="m")], {"done": 1, "last": 1}, later=[send(message_id="m"), send(id="last")]),
    "a late id with other content": Case(
        [send(message_id="m")], {"done": 1}, ["FingerprintMismatch"], later=[send(message_id="m", id="other")]
    ),
    "a repeated request": Case([post(key="k"), post(key="k")], {"done": 1}, statuses=[200, 200]),
    "a key with another body": Case([post(key="k"), post(key="k", id="x")], {"done": 1}, statuses=[200, 422]),
    "publishing to a queue": Case([publish({})], SENT),
    "publishing to a topic": Case([publish({"to": "news"})], SENT),
    "publishing to an event hub": Case([publish({"to": "trail"})], SENT),
    "a delayed message": Case([publish({"delay": 300})], SENT),
    "same id to out": Case([same_id("out")], {"done": 1, "first": 1, "last": 1}),
    "same id to news": Case([same_id("news")], {"done": 1, "first": 1, "last": 1}),
    "same id to trail": Case([same_id("trail")], {"done": 1, "first": 1, "last": 1}, ["FingerprintMismatch"]),
    "same id after the window": Case(
        [publish({"message_id": "same id after the window:x", "id": "first"})],
        {"done": 2, "first": 1},
        ["FingerprintMismatch"],
        later=[publish({"message_id": "same id after the window:x", "id": "second"})],
    ),
    "a 200 KB body": Case([publish({"text": 200_000})], SENT),
    "a 300 KB body": Case([publish({"text": 300_000})], rejected=["Failed"]),
    "a 70 KB property": Case([publish({"property": 70_000})], rejected=["Failed"]),
    "a 128-character session id": Case([publish({"session_id": "s" * 128})], SENT),
    "a 140-character session id": Case([publish({"session_id": "s" * 140})], rejected=["Failed"]),
    "a 140-character partition key": Case([publish({"partition_key": "k" * 140})], rejected=["Failed"]),
    "bytes in a message": Case([publish({"binary": True})], SENT | {"received": {"count": 1, "note": "/wA="}}),
    "bytes in an event": Case(
        [publish({"to": "trail", "binary": True})], SENT | {"received": {"count": 1, "note": "/wA="}}
    ),
    "two events for one entity": Case([send("trips", id="t")] * 2, {"t": 1}, ["IdentityMismatch"]),
    "the id dot": Case([send(id=".")] * 2, {".": 2}),
    "the id dot dot": Case([send(id="..")] * 2, {"..": 2}),
    "an id with a line feed": Case([send(id="a\nb")] * 2, {"a\nb": 2}),
    "an id with a space and an accent": Case([send(id="é %2F ")] * 2, {"é %2F ": 2}),
    "an id with a slash": Case([send(id="a/b")], rejected=["Failed"]),
    "59 levels": Case([send(levels=59)], {"done": 1, "deep": 1}),
    "60 levels": Case([send(levels=60)], rejected=["Failed"]),
    "140 levels": Case([send(levels=140)], rejected=["Failed"]),
    "an effect": Case([send(effect="r1")], {"done": {"count": 1, "receipt": "r1"}}),
    "an effect that returns an object": Case([post(effect="object")], statuses=[500]),
    "an int route": Case([post("int/-12"), post("int/1.5"), post("int/x")], {"done": 1}, statuses=[200, 404, 404]),
    "a guid route": Case(
        [post("guid/6F9619FF-8B86-D011-B42D-00C04FC964FF"), post("guid/12")], {"done": 1}, statuses=[200, 404]
    ),
    "an alpha route": Case([post("alpha/ab"), post("alpha/a1")], {"done": 1}, statuses=[200, 404]),
}
