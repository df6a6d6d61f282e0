"""Reads an Avro container file in bounded memory.

`fastavro.reader` has no limit on the memory that it allocates to read or decompress a block. This module therefore
reads and decompresses the blocks itself, and uses fastavro only to decode the records in them.
Source: Apache Avro specification, "Object Container Files".
"""

import bz2
import io
import json
import lzma
import zlib
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, BinaryIO

import fastavro

from .records import Damaged

_MAX_BLOCK = 64 * 2**20
"""The maximum size of an Avro block in bytes, both before and after decompression.

It is about three times the largest event that any Event Hubs tier accepts.
"""
_MAX_HEADER = 2**20
_MAX_READS = 100_000
"""The maximum number of `read` calls while decoding one record.

An event's properties take far more space in memory than in the file, so their number must be limited. Decoding one
property takes about five reads, so this allows about 20,000 properties.
"""
_MAGIC, _SYNC_BYTES = b"Obj\x01", 16
_PRIMITIVES = ("boolean", "int", "long", "float", "double", "bytes", "string")
_CODECS: Mapping[bytes, Callable[[bytes, int], bytes]] = {
    b"null": lambda data, _: data,
    b"deflate": lambda data, limit: zlib.decompressobj(-zlib.MAX_WBITS).decompress(data, limit),
    b"bzip2": lambda data, limit: bz2.BZ2Decompressor().decompress(data, limit),
    b"xz": lambda data, limit: lzma.LZMADecompressor(memlimit=2 * limit).decompress(data, limit),
}


class _Buffer(io.BytesIO):
    reads = 0

    def read(self, size: int | None = -1, /) -> bytes:
        self.reads += 1
        if self.reads > _MAX_READS:
            raise Damaged("An Avro record has too many properties.")
        return super().read(size)

    def decode(self, schema: Any) -> Any:
        self.reads = 0
        return fastavro.schemaless_reader(self, schema)


def records_in(file: BinaryIO, fields: Collection[str]) -> Iterator[tuple[int, Mapping[str, Any]]]:
    """Yield each record with its number, counting from 1. Raises `Damaged` if the file is invalid or lacks `fields`."""
    number = 1
    try:
        for record in _records(file, fields):
            yield number, record
            number += 1
    except Damaged as damage:
        raise Damaged(str(damage), number) from damage
    except Exception as error:  # fastavro and the decompressors raise many different exception types for invalid data.
        raise Damaged(f"The Avro file is truncated or corrupt ({type(error).__name__}).", number) from error


def _records(file: BinaryIO, fields: Collection[str]) -> Iterator[Mapping[str, Any]]:
    end = file.seek(0, io.SEEK_END)
    if not end:  # Event Hubs Capture can write an empty file for a time window without events.
        return
    file.seek(0)
    header = _Buffer(file.read(_MAX_HEADER))
    if header.read(len(_MAGIC)) != _MAGIC:
        raise Damaged("Not an Avro file.")
    metadata, sync = header.decode({"type": "map", "values": "bytes"}), header.read(_SYNC_BYTES)
    if len(sync) < _SYNC_BYTES:
        raise EOFError
    schema = _schema(json.loads(metadata["avro.schema"]), fields)
    if not (decompress := _CODECS.get(metadata.get("avro.codec", b"null"))):
        raise Damaged(f"Unsupported Avro codec. Use one of: {b', '.join(_CODECS).decode()}.")
    file.seek(header.tell())
    while file.tell() < end:
        count, size = _length(file), _length(file)
        _check_size(size)
        data = file.read(size)
        if file.read(_SYNC_BYTES) != sync:
            raise EOFError
        data = decompress(data, _MAX_BLOCK + 1)
        _check_size(len(data))
        block = _Buffer(data)
        for _ in range(count):
            yield block.decode(schema)
        if block.tell() < len(data):
            raise Damaged("An Avro block holds more data than it declares.")


def _length(file: BinaryIO) -> int:
    value = fastavro.schemaless_reader(file, "long")
    if not isinstance(value, int) or value < 0:
        raise Damaged("An Avro block has a negative length.")
    return value


def _check_size(size: int) -> None:
    if size > _MAX_BLOCK:
        raise Damaged(f"An Avro block is larger than {_MAX_BLOCK >> 20} MiB.")


def _schema(schema: Any, fields: Collection[str]) -> Any:
    types = {each["name"]: each["type"] for each in schema.get("fields", ())} if isinstance(schema, dict) else {}
    if not all(name in types and _takes_space(types[name]) for name in fields) or not all(
        _takes_space([each["type"]]) for each in schema["fields"]
    ):
        raise Damaged("The Avro schema is not that of Event Hubs Capture.")
    return fastavro.parse_schema(schema)


def _takes_space(schema: Any) -> bool:
    """Whether every value of this type takes at least one byte in the file.

    Other types are unsafe to decode: with an array of nulls, a few bytes could declare a huge list.
    """
    match schema:
        case list():
            return all(each == "null" or _takes_space(each) for each in schema)
        case {"type": "map", "values": inner} | {"type": "array", "items": inner} | {"type": inner}:
            return _takes_space(inner)
    return schema in _PRIMITIVES
