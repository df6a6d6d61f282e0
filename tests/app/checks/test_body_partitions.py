"""On a route with parameters and a check of its client, the body selects the partition only if the app says so."""

import json
import re
from dataclasses import dataclass
from datetime import date
from enum import Enum
from typing import Annotated, TypedDict
from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, StringConstraints, TypeAdapter, create_model

from shared import BodyField, Delivery, Header, Versions
from shared.app import DeclarationError, IdempotentApp
from shared.testing import Harness

WALLET = "0B6F3C52-8F0E-4C7A-9D41-6A2E5F7C1B90"
CHECKS = {"on_http": {"caller": lambda _: "ann"}, "on_webhook": {"verify": lambda _: True}}


def create_app(route, partition, kind="on_http", message_type=dict, *, strict=True, is_checked=True, **options):
    app = IdempotentApp(database="shop", strict=strict)
    levels = ["/first", "/second"][: len(partition) if isinstance(partition, tuple) else 1]
    options |= CHECKS[kind] if is_checked else {}
    options |= {"identity": Header("X-Id"), "container": app.container("things", partition_key=levels)}

    @getattr(app, kind)(route, partition=partition, **options)
    async def save(message: message_type, work) -> None:
        work.upsert({"id": "thing", "key": work.origin.key.digest})

    return app


def refusal(app):
    try:
        app.get_functions()
    except DeclarationError as error:
        return str(error)
    return None


@pytest.mark.parametrize("kind", CHECKS)
@pytest.mark.parametrize(
    ("route", "partition", "if_checked", "if_unchecked"),
    [
        ("tenants/{tenant}", "tenant_id", "'tenant'", None),
        ("tenants/{tenantId}/{page}", "tenant_id", "with 'tenantId'.", "with 'tenantId'."),
        ("tenants/{tenant}/users/{user}", ("tenant", "user_id"), "with 'user'.", None),
        ("tenants/{tenant}/users/{user}", ("tenant_id", "user"), "with 'tenant'.", None),
        ("tenants/{tenant}", ("tenant", "user_id"), None, None),
        ("tenants/{tenant}/{page}", "tenant", None, None),
        ("tenants/{tenantId}", BodyField("tenant_id"), None, None),
        ("tenants/{tenantId}", lambda delivery: "all", None, None),
        ("tenants", "tenant_id", None, None),
    ],
)
def test_a_field_is_refused_beside_a_parameter_that_it_could_contradict(
    kind, route, partition, if_checked, if_unchecked
):
    for is_checked, advice in ((True, if_checked), (False, if_unchecked)):
        text = refusal(create_app(route, partition, kind, is_checked=is_checked))
        assert advice in text if advice else text is None


def test_verify_on_one_handler_of_a_webhook_counts_for_the_others():
    app = create_app("tenants/{tenant}", "tenant", "on_webhook", subject="Saved")

    @app.on_webhook(
        "tenants/{tenant}", subject="Sold", container=app.declarations.containers["things"], partition="shop"
    )
    async def sell(message: dict, work) -> None: ...

    assert refusal(app).startswith("sell: 'shop' in partition= is no parameter of the route")


class Region(Enum):
    NORTH = "north"


class Lowering(BaseModel):
    owner: str

    def model_post_init(self, _context):
        self.owner = self.owner.lower()


class Stripping(BaseModel):
    model_config = ConfigDict(str_strip_whitespace=True)
    owner: str


@dataclass
class Plain:
    owner: UUID


class Typed(TypedDict):
    owner: UUID


def model(annotation, default=...):
    return create_model("Message", owner=(annotation, default))


def parse(delivery):
    return Plain(UUID(json.loads(delivery.body)["owner"]))


def parse_to_dict(delivery):
    return {"owner": parse(delivery).owner}


TEXTS = st.text("aB 7é", min_size=1).filter(str.strip)
UUIDS = st.tuples(st.uuids(), st.sampled_from([str, str.upper, lambda text: text.replace("-", "")])).map(
    lambda pair: pair[1](str(pair[0]))
)
FIELDS = {
    "a dict": (dict, "owner", "owner", TEXTS, True),
    "a str": (model(str), "owner", "owner", TEXTS, True),
    "an alias": (model(str, Field(alias="ownerId")), "owner", "ownerId", TEXTS, True),
    "a nested str": (model(model(str)), "owner.owner", "owner", st.builds(dict, owner=TEXTS), True),
    "an enum": (model(Region), "owner", "owner", st.just("north"), True),
    "a UUID": (model(UUID), "owner", "owner", UUIDS, False),
    "a date": (model(date), "owner", "owner", st.dates().map(lambda day: f"{day}T00:00:00"), False),
    "lower case": (model(Annotated[str, StringConstraints(to_lower=True)]), "owner", "owner", TEXTS, False),
    "a default": (model(str, "nobody"), "owner", "other", TEXTS, False),
    "two names": (model(str, Field(validation_alias=AliasChoices("a", "b"))), "owner", "b", TEXTS, False),
    "an alias with a dot": (model(str, Field(alias="a.b")), "owner", "a.b", TEXTS, False),
    "a method": (Lowering, "owner", "owner", TEXTS, False),
    "a configuration": (Stripping, "owner", "owner", TEXTS, False),
    "a dataclass": (Plain, "owner", "owner", UUIDS, False),
    "a TypedDict": (Typed, "owner", "owner", UUIDS, False),
    "the delivery": (Delivery, "content_type", "owner", TEXTS, False),
    "parse=": (Plain, "owner", "owner", UUIDS, False),
    "parse= to a dict": (dict, "owner", "owner", UUIDS, False),
}
PARSERS = {"parse=": parse, "parse= to a dict": parse_to_dict}


def prescribed(text, message_type):
    """Evaluate the selector that an error prescribes."""
    names = {"BodyField": BodyField, "TypeAdapter": TypeAdapter, message_type.__name__: message_type}
    names |= {parser.__name__: parser for parser in PARSERS.values()}
    return eval(re.search("`(.*)`", text)[1], names)  # noqa: S307


async def stored_by(app, *bodies):
    harness = Harness(app)
    for number, body in enumerate(bodies):
        response = await harness.request("POST", "banks/north", body, headers={"X-Id": f"event-{number}"})
        assert response.status_code < 300
    return await harness.documents("things")


@pytest.mark.filterwarnings("ignore::shared.testing.report.LikelyMistakeWarning")
@pytest.mark.parametrize("field", FIELDS)
@settings(max_examples=4)
@given(kind=st.sampled_from(list(CHECKS)), data=st.data())
async def test_the_prescribed_selector_keeps_each_partition_and_key(kind, field, data):
    message_type, path, name, values, is_unconverted = FIELDS[field]
    body = {name: data.draw(values)}
    declare = {"kind": kind, "message_type": message_type} | ({"parse": PARSERS[field]} if field in PARSERS else {})

    selector = prescribed(refusal(create_app("banks/{bank}", path, **declare)), message_type)

    before = await stored_by(create_app("banks/{bank}", path, strict=False, **declare), body)
    assert len(before) == 1
    assert await stored_by(create_app("banks/{bank}", selector, **declare), body) == before
    assert isinstance(selector, BodyField) == is_unconverted


@pytest.mark.parametrize(("kind", "status"), [("on_http", 400), ("on_webhook", 204)])
async def test_the_prescribed_function_rejects_an_invalid_body(kind, status):
    message_type = model(UUID)
    selector = prescribed(refusal(create_app("banks/{bank}", "owner", kind, message_type)), message_type)
    harness = Harness(create_app("banks/{bank}", selector, kind, message_type))

    response = await harness.request("POST", "banks/north", {"owner": "?"}, headers={"X-Id": "1"})
    assert (response.status_code, [each.reason for each in harness.rejected()]) == (status, ["Malformed"])


@pytest.mark.parametrize(("entity", "is_advised"), [("owner", True), ("order", False)])
def test_an_entity_that_was_the_partition_gets_the_advice_that_keeps_its_counter(entity, is_advised):
    text = refusal(create_app("banks/{bank}", "owner", versions=Versions("revision", entity=entity)))
    assert ('entity=lambda _: ""' in text) == is_advised
