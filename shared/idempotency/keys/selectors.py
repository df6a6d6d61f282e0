"""Selectors extract a value, such as the id, from a delivery. They are passed as `identity=` or `partition=`."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import ClassVar

from ..delivery import Delivery
from ..errors import NoStableKey
from .fields import json_of, path_of

_CREDENTIALS = frozenset({"authorization", "proxy-authorization", "cookie", "x-functions-key", "x-api-key", "api-key"})
_CREDENTIAL_PREFIXES = ("x-ms-token-", "aeg-sas-", "ocp-apim-subscription-key", "x-zumo-auth", "x-gitlab-token")
_DELIVERY_FIELDS = {
    "message-id": "message_id",
    "correlation-id": "correlation_id",
    "group-id": "session_id",
    "subject": "subject",
    "x-opt-partition-key": "partition_key",
}
"""The system properties that have their own field in `Delivery`.

These are read from the field, because only the field has the original id after a resubmission.
"""


def header_name(name: str) -> str:
    """Return a header's name in lower case. Raises `ValueError` for a credential header, which must not be stored."""
    folded = name.lower()
    if folded in _CREDENTIALS or folded.startswith(_CREDENTIAL_PREFIXES):
        raise ValueError(
            f"Header {name!r} carries a credential, which must not be stored. Read it in verify= or caller=."
        )
    return folded


@dataclass(frozen=True)
class Selector(ABC):
    """Selects one value of a message. Calling the selector raises `NoStableKey` if the message lacks the value."""

    name: str
    _kind: ClassVar[str]

    def __post_init__(self) -> None:
        if not isinstance(self.name, str) or not self.name:
            raise ValueError(f"{type(self).__name__} needs a name, not {self.name!r}.")

    def __call__(self, delivery: Delivery) -> object:
        value = self._find(delivery)
        if value is None:
            raise NoStableKey(f"The message has no {self}.")
        return value

    def __str__(self) -> str:
        # These words, including each `_kind`, are a stored format. The key records in users' topology.json contain
        # them and are compared as text, so another wording would be reported as a change of keys.
        return f"{self._kind} {self.name!r}"

    @abstractmethod
    def _find(self, delivery: Delivery) -> object: ...


class BodyField(Selector):
    """A field of the body, named as in the JSON: a dotted path (`source.lsn`) or a JSON Pointer (`/items/0`)."""

    _kind = "body field"

    def __post_init__(self) -> None:
        path_of(self.name)

    def _find(self, delivery: Delivery) -> object:
        value = json_of(delivery.body)
        for step in path_of(self.name):
            if isinstance(value, list) and step.isdecimal() and int(step) < len(value):
                value = value[int(step)]
            elif isinstance(value, dict):
                value = value.get(step)
            else:
                value = None
        return value


class ApplicationProperty(Selector):
    """An application property of a Service Bus message or an event, such as `NServiceBus.MessageId`."""

    _kind = "application property"

    def _find(self, delivery: Delivery) -> object:
        return delivery.properties.get(self.name)


class SystemProperty(Selector):
    """A system property by its AMQP name, such as `message-id` or `iothub-connection-device-id`."""

    _kind = "system property"

    def _find(self, delivery: Delivery) -> object:
        field = _DELIVERY_FIELDS.get(self.name)
        return getattr(delivery, field) if field else delivery.system_properties.get(self.name)


class Header(Selector):
    """An HTTP request header, such as `X-GitHub-Delivery`. The name is case-insensitive."""

    _kind = "header"

    def __post_init__(self) -> None:
        super().__post_init__()
        header_name(self.name)

    def _find(self, delivery: Delivery) -> object:
        return delivery.headers.get(self.name.lower())


class EventAttribute(Selector):
    """An attribute of a CloudEvent or an Event Grid event, such as `subject`, `time` or an extension."""

    _kind = "event attribute"

    def _find(self, delivery: Delivery) -> object:
        return delivery.attributes.get(self.name)
