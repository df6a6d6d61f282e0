"""What a filter sees of a message: its properties, never its body.

Source: Microsoft, "Topic filters and actions", "Messages, payloads, and serialization" (Azure Service Bus).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Self

from ...amqp import Message
from ...amqp.values import text


class SystemProperty(StrEnum):
    """The service's own properties that filters here can look at, as SQL names them."""

    CONTENT_TYPE = "ContentType"
    CORRELATION_ID = "CorrelationId"
    LABEL = "Label"
    MESSAGE_ID = "MessageId"
    REPLY_TO = "ReplyTo"
    REPLY_TO_SESSION_ID = "ReplyToSessionId"
    SESSION_ID = "SessionId"
    TO = "To"


# Where they stand in the properties section of an AMQP message (OASIS AMQP 1.0, part 3, section 3.2.4).
POSITIONS = {
    SystemProperty.MESSAGE_ID: 0,
    SystemProperty.TO: 2,
    SystemProperty.LABEL: 3,
    SystemProperty.REPLY_TO: 4,
    SystemProperty.CORRELATION_ID: 5,
    SystemProperty.CONTENT_TYPE: 6,
    SystemProperty.SESSION_ID: 10,
    SystemProperty.REPLY_TO_SESSION_ID: 12,
}
BY_LOWER_NAME = {name.lower(): name for name in SystemProperty}


@dataclass(frozen=True, slots=True)
class MessageProperties:
    """The properties of one message."""

    system: Mapping[SystemProperty, str]  # those that it has
    application: Mapping[str, Any]  # the sender's, by name in lower case: filters do not mind the case

    @classmethod
    def of(cls, content: Message) -> Self:
        """Read them from a message."""
        fields = content.properties_list()
        fields += [None] * (max(POSITIONS.values()) + 1 - len(fields))
        system = {name: text(fields[at]) for name, at in POSITIONS.items() if fields[at] is not None}
        own = content.application_properties_map()
        return cls(system, {str(name).lower(): value for name, value in own.items()})
