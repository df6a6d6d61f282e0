"""Models of the kinds that apps have are created, found and updated without a refusal."""

import hashlib
from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import ROUND_HALF_UP, Decimal
from enum import Flag, IntEnum, StrEnum, auto
from functools import cached_property
from ipaddress import IPv4Network
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest
from pydantic import (
    AfterValidator,
    AliasChoices,
    AwareDatetime,
    Base64Bytes,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    HttpUrl,
    JsonValue,
    PlainSerializer,
    PrivateAttr,
    RootModel,
    SecretStr,
    SerializeAsAny,
    StringConstraints,
    computed_field,
    field_serializer,
    field_validator,
    model_serializer,
    model_validator,
)
from pydantic.alias_generators import to_pascal

from .desk import Desk

NOW = datetime(2027, 3, 1, 9, 0, 0, 123456, tzinfo=UTC)


class Document(BaseModel):
    id: str = "d"
    revision: int = 0


class Prescription(Document):
    """Has a time in a named zone, a time of day and a duration."""

    issued: AwareDatetime = NOW.astimezone(ZoneInfo("Europe/Lisbon"))
    doses: list[time] = [time(8), time(20, 30)]
    course: timedelta = timedelta(days=10, hours=12)


class Timesheet(Document):
    """Has dates as keys, and a total that a validator derives."""

    hours: dict[date, float] = {date(2027, 3, 1): 8.0, date(2027, 3, 2): 7.5}
    total: float = 0

    @model_validator(mode="after")
    def add_up(self):
        self.total = sum(self.hours.values())
        return self


class Audited(Document):
    """Stamps the present time whenever it is validated."""

    touched: datetime | None = None

    @model_validator(mode="after")
    def touch(self):
        self.touched = datetime.now(UTC)
        return self


class Quote(Document):
    """Rounds when it writes."""

    rate: Decimal = Decimal(1) / 3

    @field_serializer("rate")
    def rounded(self, rate):
        return str(rate.quantize(Decimal("0.0001"), ROUND_HALF_UP))


class Reading(Document):
    """Stores a time as whole seconds since 1970."""

    at: Annotated[datetime, PlainSerializer(lambda at: int(at.timestamp()))] = NOW


class Right(Flag):
    READ = auto()
    WRITE = auto()


class Level(IntEnum):
    LOW = 1


class Grant(Document, use_enum_values=False, frozen=False):
    rights: Right = Right.READ | Right.WRITE
    level: Level = Level.LOW
    networks: frozenset[IPv4Network] = frozenset({IPv4Network("10.0.0.0/8"), IPv4Network("192.168.0.0/16")})


class Stage(StrEnum):
    NEW = "new"


class Lead(Document, use_enum_values=True, str_strip_whitespace=True):
    """Its defaults are not validated, so they differ from what is read."""

    stage: Stage = Stage.NEW
    name: str = " Ada "
    site: HttpUrl = HttpUrl("https://example.com")


class DotNetOrder(Document):
    model_config = ConfigDict(alias_generator=lambda name: name if name == "id" else to_pascal(name), strict=True)
    order_number: UUID = Field(default_factory=uuid4)
    placed_at: datetime = NOW
    size: tuple[int, int] = (3, 4)


class Contact(Document):
    """Reads a field under its old name too."""

    phone: str = Field("1", validation_alias=AliasChoices("phone", "telephone"))
    tags: Annotated[list[str], AfterValidator(lambda tags: sorted(set(tags)))] = ["b", "a", "b"]


class Card(BaseModel):
    kind: Literal["card"] = "card"
    last_digits: str = "4242"


class Transfer(BaseModel):
    kind: Literal["transfer"] = "transfer"
    iban: Annotated[str, StringConstraints(to_upper=True)] = "de02"


class Payer(Document):
    methods: list[Annotated[Card | Transfer, Field(discriminator="kind")]] = [Card(), Transfer()] * 8


class Category(BaseModel):
    name: str
    children: list["Category"] = []


class Catalogue(Document):
    root: Category = Category(name="all", children=[Category(name="tea", children=[Category(name="green")])])


class Invoice(Document, extra="forbid"):
    net: int = 100
    _log: list = PrivateAttr(default_factory=lambda: [uuid4()])

    @computed_field
    def gross(self) -> int:
        return self.net * 2

    @cached_property
    def digest(self):
        return hashlib.sha256(str(self.net).encode()).hexdigest()

    def model_post_init(self, _context):
        self._log.append(self.digest)


class Sparse(Document):
    """Writes no nulls."""

    note: str | None = None
    owner: str | None = "Ann"

    @model_serializer(mode="wrap")
    def without_nulls(self, handler):
        return {name: value for name, value in handler(self).items() if value is not None}


class Integration(Document):
    """Encrypts a secret, with another result each time."""

    token: SecretStr = SecretStr("4711")

    @field_serializer("token")
    def encrypt(self, token):
        return f"{uuid4().hex}:{token.get_secret_value()[::-1]}"

    @field_validator("token", mode="before")
    @classmethod
    def decrypt(cls, text):
        return text.partition(":")[2][::-1] if ":" in text else text


class Position(NamedTuple):
    latitude: float
    longitude: float


@dataclass
class Stop:
    at: Position
    parcels: set[int] = field(default_factory=set)


class Driver(TypedDict):
    name: str
    since: NotRequired[date]


class Tour(Document):
    stops: list[Stop] = [Stop(Position(52.0, 13.4), {3, 1})]
    driver: Driver = {"name": "Bo", "since": date(2020, 1, 1)}
    recent: deque[int] = deque([1, 2])


class Callback(Document, extra="allow"):
    """Holds values of any type, which come back as JSON."""

    payload: JsonValue = {"amount": 20.0, "items": [None]}
    context: dict[str, Any] = {"at": NOW, "card": Card(), "ids": (1, 2)}


class Attachment(Document):
    content: Base64Bytes = b"\x00\xff"
    labels: Annotated[
        list[str],
        BeforeValidator(lambda value: value.split(",") if isinstance(value, str) else value),
        PlainSerializer(",".join),
    ] = ["scan", "tax"]


class Stock(RootModel[dict[str, int]]):
    pass


class Versioned[T](Document):
    value: T


class Session(Document):
    """Has a scratch field that is never stored, and an expiry."""

    ttl: int | None = 900
    client: Any = Field(default_factory=object, exclude=True)


class PremiumCard(Card):
    lounge: bool = True


class Member(Document):
    card: SerializeAsAny[Card] = PremiumCard()
    office: str = "north"
    """The partition key."""


class Seat(BaseModel):
    """Computes its id."""

    row: str = "d"
    revision: int = 0

    @computed_field
    def id(self) -> str:
        return self.row


MODELS = [
    *(Prescription(), Timesheet(), Audited(), Quote(), Reading(), Grant(), Lead(), DotNetOrder(), Contact(), Payer()),
    *(Catalogue(), Invoice(), Sparse(), Integration(), Tour(), Callback(source="bank"), Attachment(), Session()),
    *(Versioned[Stock](value={"tea": 3}), Member(), Seat()),
]


@pytest.mark.parametrize("model", MODELS, ids=lambda model: type(model).__name__)
async def test_a_model_is_created_found_and_updated(model):
    desk = Desk()
    kind = type(model)
    await desk.create(model)

    def revise(document):
        document.revision += 1

    for _ in range(2):
        await desk.update("d", kind, revise)

    assert [found.revision for found in await desk.run(lambda work: work.find({}, kind))] == [2]


@pytest.mark.parametrize("model", MODELS, ids=lambda model: type(model).__name__)
async def test_a_model_is_stored_inside_a_dict(model):
    desk = Desk()
    await desk.create({"id": "outer", "copies": [model]})
    assert len((await desk.stored())["outer"]["copies"]) == 1
