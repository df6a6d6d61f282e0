"""Reads host.json and local.settings.json, in which the host and Core Tools accept comments and trailing commas."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

_MAX_BYTES = 256 * 1024
# Both patterns capture strings in order to keep them. A string or comment may lack its end, so that no text is scanned
# twice.
_STRING = r'("(?:[^"\\]|\\.)*+"?)'
_COMMENT = re.compile(_STRING + r"|//[^\r\n]*+|/\*.*?(?:\*/|\Z)", re.DOTALL)
_TRAILING_COMMA = re.compile(_STRING + r"|,(?=\s*+[]}])", re.DOTALL)
_WITHIN_LINE = re.compile(r"[^\r\n]")


class UnreadableFile(ValueError):
    """The message names the file and the cause, and quotes none of its content."""


class _Decoder(json.JSONDecoder):
    def decode(self, s: str, *_: object) -> Any:
        """Replace comments and trailing commas with spaces, so that an error keeps its line and column."""
        for pattern in (_COMMENT, _TRAILING_COMMA):
            s = pattern.sub(lambda found: found[1] or _WITHIN_LINE.sub(" ", found[0]), s)
        return super().decode(s)


def read_json_object(path: Path, parse_float: Callable[[str], object] = float) -> dict[str, Any]:
    """Return the JSON object in a file. Raises `UnreadableFile`."""
    try:
        with path.open("rb") as file:
            raw = file.read(_MAX_BYTES + 1)
    except OSError as error:
        raise UnreadableFile(f"Cannot read {path}: {error.strerror}.") from error
    if len(raw) > _MAX_BYTES:
        raise UnreadableFile(f"{path} is larger than the limit of {_MAX_BYTES // 1024} KiB.")

    try:
        content = json.loads(raw, cls=_Decoder, parse_float=parse_float)
    except UnicodeDecodeError as error:
        raise UnreadableFile(f"{path} has an invalid character at byte {error.start}. Save it as UTF-8.") from None
    except (ValueError, RecursionError) as error:
        raise UnreadableFile(f"Invalid JSON in {path}: {error}.") from None

    if not isinstance(content, dict):
        raise UnreadableFile(f"{path} must contain a JSON object.")
    return content
