"""Encodes the gRPC requests that ask the Functions host to settle a Service Bus message, as Protocol Buffers.

The protobuf package is not used, because importing it beside the worker's own copy can crash the process. The requests
hold only strings, so they are simple to encode. Source: settlement.proto of the Azure WebJobs Service Bus extension.
"""

_LENGTH_DELIMITED = 2


def token_request(token: str) -> bytes:
    """Encode a request whose only field is `token`.

    In a `CompleteRequest` or `AbandonRequest` it is the lock token. In a `RenewSessionLockRequest` it is the session
    id.
    """
    return _field(1, token.encode())


def dead_letter_request(lock_token: str, reason: str, description: str) -> bytes:
    """Encode a `DeadletterRequest`. Field 2 (properties to modify) is omitted; 3 and 4 are `StringValue` wrappers."""
    return (
        token_request(lock_token) + _field(3, _field(1, reason.encode())) + _field(4, _field(1, description.encode()))
    )


def _field(number: int, content: bytes) -> bytes:
    return _varint(number << 3 | _LENGTH_DELIMITED) + _varint(len(content)) + content


def _varint(value: int) -> bytes:
    """Encode an integer with seven bits per byte, lowest bits first. The top bit is set if more bytes follow."""
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + _varint(value >> 7)
