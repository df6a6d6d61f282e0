"""Reads a received message's AMQP body as the real host does, and refuses the bodies that it cannot bind.

Sources: `AmqpAnnotatedMessageConverter.cs` and `MessageBody.cs` of Azure.Core.Amqp, and the converters of the Service
Bus and Event Hubs extensions. The converters read the SDK's `Body`, which throws unless the body has the type data.
Only `MessageToStringConverter.cs` of Service Bus also takes a value, if that is a string.
"""

from ...amqp import Message, Section
from ...amqp.message import sections

_NULL = 0x40
# By format code: the bytes before the content. .NET converts a symbol to a string.
_BINARY_OFFSETS = {0xA0: 2, 0xB0: 5}
_STRING_OFFSETS = {0xA1: 2, 0xB1: 5, 0xA3: 2, 0xB3: 5}


class UnsupportedBody(Exception):
    """The extension throws when it converts this body, so the message never reaches a function."""


def string_value(message: Message) -> str | None:
    """Return the text of a value body that holds a string, or None for any other body."""
    for section, encoded in _encoded_sections(message):
        if section == Section.VALUE and encoded[0] in _STRING_OFFSETS:
            return encoded[_STRING_OFFSETS[encoded[0]] :].decode(errors="replace")
    return None


def data(message: Message) -> bytes:
    """Return the joined data sections. As in .NET, a missing body and a null are empty.

    Raises UnsupportedBody for a sequence, or a value other than null.
    """
    parts = []
    for section, encoded in _encoded_sections(message):
        if section == Section.DATA and encoded[0] in _BINARY_OFFSETS:
            parts.append(encoded[_BINARY_OFFSETS[encoded[0]] :])
        elif section == Section.SEQUENCE or (section == Section.VALUE and encoded[0] != _NULL):
            raise UnsupportedBody(
                f"its body is an AMQP {section.name.lower()}, which this trigger cannot bind, here or in Azure. "
                "Make the producer send bytes (the AMQP type data), such as a JMS BytesMessage "
                "(docs/message-formats.md#jms-text-messages)."
            )
    return b"".join(parts)


def _encoded_sections(message: Message) -> list[tuple[Section, bytes]]:
    return [(section, message.body[start:end]) for section, _, start, end in sections(message.body)]
