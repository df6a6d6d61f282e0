"""Identifies a timer's run by its schedule and due time, however often and however late it runs."""

from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
from functools import cache
from typing import Self
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from ..delivery import Delivery
from ..errors import NoStableKey

_ZONE = "time-zone"


@cache
def zone_named(name: str) -> tzinfo:
    """Return the time zone with this name. If the name is empty or unknown, that is UTC, as for the host."""
    try:
        return ZoneInfo(name) if name else UTC
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return UTC


class _KeepsZone:
    """Gives an occurrence a slot for its zone. A field would be part of compared requests and published messages."""

    __slots__ = ("_zone",)


@dataclass(frozen=True, slots=True)
class Occurrence(_KeepsZone):
    """The message of a timer's handler: one scheduled time. Repeated runs for that time get the same occurrence."""

    schedule: str
    """A name for the schedule, such as `"daily"`. It is part of the deduplication key, so if you change it, times that
    were already processed can run again."""
    due: datetime
    """The scheduled time, in UTC and whole seconds."""
    step: str = ""
    """With `for_each=`, the partition. If your `due=` function splits one scheduled time into several commits, the name
    of this part, such as `"north"`."""

    def __post_init__(self) -> None:
        if not self.schedule:
            raise ValueError("A schedule needs a name, which is part of every key.")
        if self.due.utcoffset() is None:
            raise ValueError("The due time needs a time zone.")
        object.__setattr__(self, "due", self.due.astimezone(UTC).replace(microsecond=0))

    @property
    def local(self) -> datetime:
        """The scheduled time in the time zone of the schedule that produced it. Take dates and months from this.

        It is in UTC with `due=`, and for an occurrence that your own code has created or copied.
        """
        return self.due.astimezone(zone_named(getattr(self, "_zone", "")))

    def delivery(self, *, attempt: int = 1, zone: str = "") -> Delivery:
        """Convert the occurrence to a delivery. Pass an `attempt` above 1 if the occurrence may have run before.

        `zone` names the time zone of the handler's `local`. It is no part of the key.
        """
        moment = self.due.isoformat()
        return Delivery(
            source=self.schedule,
            message_id=f"{moment}/{self.step}" if self.step else moment,
            body=b"",
            attempt=attempt,
            system_properties={_ZONE: zone} if zone else {},
        )

    @classmethod
    def of(cls, delivery: Delivery) -> Self:
        """Convert the result of `delivery` back to an occurrence. Raises `NoStableKey` for any other message."""
        moment, _, step = (delivery.message_id or "").partition("/")
        try:
            occurrence = cls(delivery.source, datetime.fromisoformat(moment), step)
        except ValueError as error:
            raise NoStableKey("The message id is not a scheduled time.") from error

        object.__setattr__(occurrence, "_zone", delivery.system_properties.get(_ZONE, ""))
        return occurrence
