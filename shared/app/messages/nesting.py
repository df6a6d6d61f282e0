"""Limits how deeply a JSON body is nested, so that a deep one is a bad message and not a failure in the handler."""

MAX_LEVELS = 128
"""Cosmos DB's limit for a document. pydantic cannot write a value with more than 255 levels."""

_AS_ARRAYS = bytes.maketrans(b"{}", b"[]")
_NOT_STRUCTURE = bytes(set(range(256)) - set(b'{}[]"'))


def is_too_deep(body: bytes) -> bool:
    """Return whether valid JSON has more than `MAX_LEVELS` arrays and objects inside each other.

    It uses only methods of `bytes`, which are many times faster than a walk through the parsed value.
    """
    if len(body) <= 2 * MAX_LEVELS:
        return False

    structure = body.translate(_AS_ARRAYS, _NOT_STRUCTURE)
    if structure.count(b"[") <= MAX_LEVELS:
        return False

    if b"\\" in body:
        without_escapes = body.replace(b"\\\\", b"").replace(b'\\"', b"")
        structure = without_escapes.translate(_AS_ARRAYS, _NOT_STRUCTURE)
    outside_strings = structure.replace(b'""', b"").split(b'"')[::2]
    brackets = b"".join(outside_strings)

    for _ in range(MAX_LEVELS):
        brackets = brackets.replace(b"[]", b"")  # This removes the innermost level.
        if not brackets:
            return False
    return True
