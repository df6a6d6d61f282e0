"""Pydantic types that check the durations, counts and names in topology.json against Azure's limits.

These are the limits of the highest tier. `azure_limits.py` has those that depend on the tier.

Sources, from Microsoft Learn unless noted:

* Queues: "Service Bus quotas", "Message expiration", "Duplicate detection", and `AdministrationClientConstants` in the
  .NET SDK.
* Event hubs: "Azure Event Hubs quotas and limits".
* Names of queues and event hubs: "Naming rules and restrictions for Azure resources".
* Databases and containers: "Azure Cosmos DB service quotas" and "Partitioning in Azure Cosmos DB".
"""

import re
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator, ConfigDict, Field, PlainSerializer
from pydantic.alias_generators import to_camel
from pydantic_core import PydanticCustomError

from ...idempotency.database.partition_key import PartitionKey
from ...idempotency.database.store import COSMOS_FIELDS

FILE_FORMAT = ConfigDict(alias_generator=to_camel, extra="forbid", strict=True)
_DURATION = re.compile(
    r"P(?=[0-9]|T[0-9])(?:([0-9]{1,8})D)?"
    r"(?:T(?=[0-9])(?:([0-9]{1,9})H)?(?:([0-9]{1,9})M)?(?:([0-9]{1,9}(?:\.[0-9]{1,7})?)S)?)?"
)
"""Matches an ISO 8601 duration as Azure Resource Manager writes it. Months and years are not accepted, because their
length varies."""
_RESERVED = COSMOS_FIELDS | {"id", "ttl", "type", "marker"}
"""Document fields that Cosmos DB or the library's markers use. Except for `id`, they cannot be partition keys."""
_MAX_CONSUMER_GROUPS = 1000
_MAX_ITEM_TTL = 2**31 - 1
UNLIMITED_TTL = "P10675199DT2H48M5.4775807S"
"""How Azure writes an unlimited time to live, which is the default of queues, topics and subscriptions."""


def _duration(value: object) -> timedelta:
    """Parse an ISO 8601 duration. A bare number is rejected because its unit would be ambiguous."""
    match = _DURATION.fullmatch(value) if isinstance(value, str) else None
    if match is None:
        raise PydanticCustomError("duration", "Input should be an ISO 8601 duration like PT1M or P7D")
    days, hours, minutes, seconds = (float(part or 0) for part in match.groups())
    return timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)


def _within(minimum: timedelta, maximum: timedelta, expected: str) -> AfterValidator:
    def check(duration: timedelta) -> timedelta:
        if not minimum <= duration <= maximum:
            raise PydanticCustomError("limits", f"Input should be {expected}")
        return duration

    return AfterValidator(check)


def iso_duration(duration: timedelta) -> str:
    """Format a duration as ISO 8601, with days as the largest unit.

    Pydantic's own format writes 365 days as a year, which Azure Resource Manager and `_duration` reject.
    """
    if duration.days >= _UNLIMITED.days:
        return UNLIMITED_TTL
    minutes, seconds = divmod(duration.seconds + duration.microseconds / 1e6, 60)
    parts = zip((*divmod(minutes, 60), seconds), "HMS", strict=True)
    time = "".join(f"{count:f}".rstrip("0").rstrip(".") + unit for count, unit in parts if count)
    return "P" + (f"{duration.days}D" if duration.days or not time else "") + (f"T{time}" if time else "")


_UNLIMITED = _duration(UNLIMITED_TTL)

type Duration = Annotated[timedelta, BeforeValidator(_duration), PlainSerializer(iso_duration)]
type LockDuration = Annotated[
    Duration, _within(timedelta(seconds=5), timedelta(minutes=5), "5 seconds to 5 minutes: PT5S to PT5M")
]
type TimeToLive = Annotated[
    Duration, _within(timedelta(seconds=1), _UNLIMITED, f"1 second to unlimited: PT1S to {UNLIMITED_TTL}")
]
type DetectionWindow = Annotated[
    Duration, _within(timedelta(seconds=20), timedelta(days=7), "20 seconds to 7 days: PT20S to P7D")
]
type EventRetention = Annotated[
    Duration, _within(timedelta(hours=1), timedelta(days=90), "1 hour to 90 days: PT1H to P90D")
]
# These aliases need `strict=True`, because pydantic does not apply a class's `strict` setting to a type alias.
type MaxDeliveryCount = Annotated[int, Field(strict=True, ge=1, le=2000)]
type PartitionCount = Annotated[int, Field(strict=True, ge=1, le=1024)]
type ItemTtl = Annotated[int, Field(strict=True, ge=1, le=_MAX_ITEM_TTL)]


_APP_SETTING = re.compile(r"%[\w.:-]+%")


def _name(pattern: str, expected: str) -> AfterValidator:
    """Check a name. The value of a `%NAME%` expression is not known here, so only the text around it is checked."""
    usable = re.compile(pattern)

    def check(name: str) -> str:
        if not usable.fullmatch(_APP_SETTING.sub("any", name)):
            raise PydanticCustomError("name", f"Input should be {expected}")
        return name

    return AfterValidator(check)


_ENDS = "begin and end with a letter or digit"

type QueueName = Annotated[
    str,
    _name(
        r"(?=.{1,260}\Z)[A-Za-z0-9]([A-Za-z0-9._/-]*[A-Za-z0-9])?",
        f"1 to 260 letters, digits and . - _ /, that {_ENDS}",
    ),
]
type SubscriptionName = Annotated[
    str,
    _name(r"(?=.{1,50}\Z)[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?", f"1 to 50 letters, digits and . - _, that {_ENDS}"),
]
type HubName = Annotated[
    str,
    _name(
        r"(?=.{1,256}\Z)[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?", f"1 to 256 letters, digits and . - _, that {_ENDS}"
    ),
]
type ConsumerGroup = Annotated[
    str,
    _name(
        r"\$Default|(?=.{1,50}\Z)[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?",
        f"$Default, or 1 to 50 letters, digits and . - _, that {_ENDS}",
    ),
]
type RuleName = ConsumerGroup
"""Rule names have the same limits as consumer group names, including the special name `$Default`."""
type TableName = Annotated[
    str,
    _name(
        r"(?!(?i:Tables|ParkedEvents|OperatorActions|OperatorOriginals)\Z)[A-Za-z][A-Za-z0-9]{2,62}",
        "3 to 63 letters and digits that begin with a letter, "
        "other than the reserved Tables, ParkedEvents, OperatorActions and OperatorOriginals",
    ),
]
type DatabaseName = Annotated[
    str,
    _name(
        r"(?=.{1,255}\Z)[^/\\#?\s\x00-\x1f\x7f]+( +[^/\\#?\s\x00-\x1f\x7f]+)*", "1 to 255 characters without / \\ # ?"
    ),
]


def _partition_key_path(path: str) -> str:
    """Validate a partition key path. Only field names that need no quotes in an indexing policy are allowed."""
    level = r"(/[A-Za-z_][A-Za-z0-9_]{0,99})+(:number)?"
    if not re.fullmatch(rf"{level}(,{level}){{0,2}}", path):
        raise PydanticCustomError(
            "path", "Input should be /name, /outer/inner or /name:number, or up to three of those joined by commas"
        )
    if any(each.names[0] in _RESERVED and each.path != "/id" for each in PartitionKey.parse(path).levels):
        raise PydanticCustomError(
            "path", f"Field {path} is reserved by the library or Cosmos DB. Use a container with another partition key"
        )
    return path


type PartitionKeyPath = Annotated[str, AfterValidator(_partition_key_path)]


def is_index_path(path: str) -> bool:
    """Whether this is the index path of one scalar field, either top-level or nested one level deep."""
    return bool(re.fullmatch(r"(/[A-Za-z][A-Za-z0-9_]{0,99}){1,2}/\?", path))


def _indexed_path(path: str) -> str:
    if not is_index_path(path):
        raise PydanticCustomError("path", "Input should be an index path like /field/? or /field/nested/?")
    return path


type IndexedPath = Annotated[str, AfterValidator(_indexed_path)]


def _check_unique_ignoring_case[C: (Mapping[str, Any], tuple[str, ...])](names: C) -> C:
    if len({name.casefold() for name in names}) != len(names):
        raise PydanticCustomError("names", "Input should be names that differ in more than their case")
    return names


type ByName[K, V] = Annotated[dict[K, V], AfterValidator(_check_unique_ignoring_case)]
"""A dict whose keys must differ by more than case, because Azure's entity names are case-insensitive."""
type ConsumerGroups = Annotated[
    tuple[ConsumerGroup, ...], Field(max_length=_MAX_CONSUMER_GROUPS), AfterValidator(_check_unique_ignoring_case)
]


def covered[T](retention: Callable[[T], object]) -> AfterValidator:
    """Return a validator that rejects a queue, topic or event hub whose settings give an invalid marker TTL.

    `retention` computes from those settings how long deduplication markers must be kept.
    """

    def check(value: T) -> T:
        try:
            retention(value)
        except (ValueError, OverflowError) as error:
            raise PydanticCustomError(
                "retention", "The durations give an invalid retention window: {error}", {"error": str(error)}
            ) from None
        return value

    return AfterValidator(check)
