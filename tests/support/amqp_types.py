"""One table of application property types, and helpers that send and read them without an SDK.

The encodings in the first group were recorded from Azure.Messaging.ServiceBus 7.20.2, and their values
from Newtonsoft.Json. The others follow the AMQP specification and the source of those libraries.
"""

import struct

from local.amqp import Message, Section, encode_section
from local.amqp.encode import encode
from local.amqp.performatives import Disposition, Transfer
from local.amqp.states import Accepted, decode_state
from tests.local.amqp.client import connected


def _described(name, value):
    return "00a3" + (bytes([len(name)]) + name.encode()).hex() + value


_OFFSET, _SPAN = "com.microsoft:datetime-offset", "com.microsoft:timespan"
TYPES = {
    "string": ("a1045a6fc3ab", "Zoë"),
    "char": ("73000000e9", "é"),
    "float": ("723dcccccd", 0.1),
    "ulong": ("80ffffffffffffffff", 2**64 - 1),
    "decimal": ("940c3c00000000000000000000000007cf", 19.99),
    "large decimal": ("940c3c0000000000000000001cbe991a14", 1234567890.12),
    "DateTime": ("830000019b7ca98c88", "2026-01-02T03:04:05Z"),
    "DateTimeOffset": (_described(_OFFSET, "8108de49ab96b70080"), "2026-01-02T03:04:05+00:00"),
    "TimeSpan": (_described(_SPAN, "810000000035a4e900"), "00:01:30"),
    # Not recorded.
    "null": ("40", None),
    "true": ("41", True),
    "boolean": ("5600", False),
    "ubyte": ("50ff", 255),
    "byte": ("51ff", -1),
    "ushort": ("60ffff", 65535),
    "short": ("618000", -32768),
    "uint": ("70ffffffff", 2**32 - 1),
    "uint0": ("43", 0),
    "small ulong": ("5307", 7),
    "int": ("7100000007", 7),
    "small int": ("54f9", -7),
    "long": ("818000000000000000", -(2**63)),
    "largest float": ("727f7fffff", 3.4028235e38),
    "double": ("824000000000000000", 2.0),
    "NaN": ("827ff8000000000001", "NaN"),
    "infinity": ("72ff800000", "-Infinity"),
    "negative decimal": ("948c400000000000000000000000000002", -2.0),
    "decimal32": ("743180007d", 1.25),
    "decimal32 with implied digits": ("746cc00005", 83886130.0),
    "decimal64": ("84b140000000003039", -1.2345),
    "decimal128": ("94303c00000000000000000000000007cf", 19.99),
    "milliseconds": ("830000019b7ca98d00", "2026-01-02T03:04:05.12Z"),
    "DateTime.MinValue": ("83ffffc77cedd32800", "0001-01-01T00:00:00Z"),
    "latest timestamp": ("837fffffffffffffff", "9999-12-31T23:59:59.9999999Z"),
    "ticks": (_described(_OFFSET, "8108de49ab96b70081"), "2026-01-02T03:04:05.0000001+00:00"),
    "TimeSpan.MinValue": (_described(_SPAN, "818000000000000000"), "-10675199.02:48:05.4775808"),
    "TimeSpan.Zero": (_described(_SPAN, "5500"), "00:00:00"),
    "Uri": (_described("com.microsoft:uri", "a10a" + b"urn:room:1".hex()), "urn:room:1"),
    "Guid": ("9800112233445566778899aabbccddeeff", "00112233-4455-6677-8899-aabbccddeeff"),
    "binary": ("a002ff00", "/wA="),
    "binary that is UTF-8": ("a003616263", "YWJj"),
    "empty string": ("a100", ""),
    "long string": ("b100000003616263", "abc"),
    "string that is not UTF-8": ("a10261ff", "a\ufffd"),
    "symbol": ("a303616263", "abc"),
    "list": ("c00d02a10161810000010000000000", ["a", 2**40]),
    "array": ("e00402500102", [1, 2]),
}
"""Maps a property's name to its encoding and to the value that a handler receives from the real host."""
ENCODED = {name: bytes.fromhex(encoded) for name, (encoded, _) in TYPES.items()}
RECEIVED = {name: value for name, (_, value) in TYPES.items()}

UNKNOWN_DESCRIBED = bytes.fromhex(_described("com.example:money", "5407"))
"""A value that .NET leaves out of a message's properties."""
UNDECODABLE = {
    "unknown format code": bytes.fromhex("5700"),
    "char beyond Unicode": bytes.fromhex("7300110000"),
    "time before the year 1": bytes.fromhex("838000000000000000"),
    "truncated list": bytes.fromhex("c00301a105"),
    "endless array": bytes.fromhex("f000000005ffffffff40"),
}


def typed(values):
    """Make a comparison tell 2 from 2.0, and 0 from False."""
    return {name: repr(value) for name, value in values.items()}


def message(id, values, body=b"{}", **sections):
    """Encode a message. `values` are its encoded application properties, and `sections` are fields of `Message`."""
    content = b"".join(encode(name) + value for name, value in values.items())
    fields = {
        "properties": encode_section(Section.PROPERTIES, [id]),
        "application_properties": b"\x00\x53\x74\xd1" + struct.pack(">II", len(content) + 4, 2 * len(values)) + content,
        "body": sections.pop("encoded_body", None) or encode_section(Section.DATA, body),
    }
    return Message(**fields | sections).encode()


async def send(port, address, *messages):
    async with connected(port) as client:
        await client.open()
        await client.begin()
        await client.attach_sender(address)
        for number, encoded in enumerate(messages):
            client.send_message(encoded, delivery_id=number)
            assert isinstance(decode_state((await client.expect(Disposition)).state), Accepted)


async def receive(port, address):
    """Remove the next message from a queue, and return it as the broker sent it."""
    async with connected(port) as client:
        await client.open()
        await client.begin()
        await client.attach_receiver(address, settled=True)
        client.grant(1)
        return Message.parse((await client.expect_frame(Transfer))[1])
