"""ASP.NET Core route templates: which ones the real host accepts, and which paths they match."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from ..errors import HostError

type Check = Callable[[str], object]

_PART = re.compile(r"((?:[^{}/?]|\{\{|\}\})++|\{(?:[^{}]|\{\{|\}\})++\}|/)")
# An argument ends at a `)` before another constraint or a default, but not at the first `)` after its own : or =.
_CONSTRAINT = r":([^:=(]*\((?:[:=][^)]*\)|[^:=])*?(?:\)(?=[:=])|(?=[:=][^)]*\Z)|\Z)|[^:=]*)"
_PARAMETER = re.compile(rf"(\*{{0,2}})([^{{}}/?*][^{{}}/?*:=]*)((?:{_CONSTRAINT})*+)(?:=(.*))?")
# The valid shapes of a template, with one letter for each part: text, a period, a parameter, an optional, a catch-all.
_SEGMENT = r"(?:[t.]?(?:p[t.])*p?(?<=[t.p])|o|(?:[t.]?(?:p[t.])*p)?\.o)"
_SHAPE = re.compile(rf"(?:{_SEGMENT}/)*(?:{_SEGMENT}|c/?)?")
_INTEGER = re.compile(r"\s*[-+]?[0-9]{1,99}\s*")
_NUMBER = r"\s*[-+]?([0-9][0-9,]*\.?[0-9]*|\.[0-9]+)"
_GUID = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_PATTERNS = {
    "alpha": "[a-z]*",
    "bool": r"\s*(true|false)\s*",
    "datetime": ".*[0-9].*",  # .NET reads too many formats to list
    "decimal": rf"{_NUMBER}[-+]?\s*",
    **dict.fromkeys(("double", "float"), rf"{_NUMBER}(e[-+]?[0-9]+)?\s*|\s*[-+]?(nan|infinity)\s*"),
    "file": r".*\.[^./][^/]*",
    "guid": rf"{_GUID}|\{{{_GUID}\}}|\({_GUID}\)|[0-9a-f]{{32}}",
    "nonfile": r"(?!.*\.[^./][^/]*\Z).*",
    "required": ".+",
}
_INT, _LONG = 2**31, 2**63


@dataclass(frozen=True, slots=True)
class Parameter:
    name: str
    checks: Sequence[Check]
    default: str | None
    is_optional: bool
    is_catch_all: bool


@dataclass(frozen=True, slots=True)
class RouteTemplate:
    parameters: Sequence[Parameter]
    pattern: re.Pattern[str]

    @staticmethod
    def parse(text: str) -> "RouteTemplate":
        """Raises HostError for a template with which the real host does not start."""
        pieces = _PART.split(re.sub("^~?/", "", text))
        parts = [_part(each) for each in pieces[1::2]]
        parameters = [each for each in parts if isinstance(each, Parameter)]
        if any(pieces[::2]) or re.match("~(?!/)", text) or not _SHAPE.fullmatch("".join(map(_letter, parts))):
            raise HostError("it is not an ASP.NET route template")
        if len({each.name.lower() for each in parameters}) < len(parameters):
            raise HostError("two parameters have the same name")
        return RouteTemplate(parameters, re.compile(_pattern(parts), re.IGNORECASE))

    def match(self, path: str) -> dict[str, str] | None:
        """Return the route values for a path that starts with a slash, or None if the template does not match it."""
        if not (found := self.pattern.fullmatch(path)):
            return None
        values = {}
        for parameter, given in zip(self.parameters, found.groups(), strict=True):
            value = given or parameter.default
            if (value or not parameter.is_optional) and not all(check(value or "") for check in parameter.checks):
                return None
            if value is not None:
                values[parameter.name] = value
        return values


def _part(text: str) -> str | Parameter:
    is_parameter = text.startswith("{") and not text.startswith("{{")
    text = (text[1:-1] if is_parameter else text).replace("{{", "{").replace("}}", "}")
    if not is_parameter:
        return text
    found, is_optional = _PARAMETER.fullmatch(text.removesuffix("?")), text.endswith("?")
    if not found or (is_optional and (found[1] or found[5] is not None)):
        raise HostError(f"{{{text}}} is not a valid parameter")
    checks = [_check(each) for each in re.findall(_CONSTRAINT, found[3]) if each]
    return Parameter(found[2], checks, found[5], is_optional, bool(found[1]))


def _letter(part: str | Parameter) -> str:
    if isinstance(part, str):
        return part if part in (".", "/") else "t"
    return "c" if part.is_catch_all else "o" if part.is_optional else "p"


def _pattern(parts: Sequence[str | Parameter]) -> str:
    """Build the pattern from its end, because a segment may be absent only if all later ones are."""
    segments: list[list[str | Parameter]] = [[]]
    for part in parts:
        if part == "/":
            segments.append([])
        else:
            segments[-1].append(part)
    pattern, may_be_absent = "", True
    for segment in filter(None, reversed(segments)):
        shape, last = "".join(map(_letter, segment)), segment[-1]
        pieces = [re.escape(each) if isinstance(each, str) else "([^/]+)" for each in segment]
        text = "(.*)" if shape == "c" else "".join(pieces)
        if shape.endswith("p.o"):
            text = "".join(pieces[:-3]) + r"([^/]+?)(?:\.([^/.]+))?"
        has_default = isinstance(last, Parameter) and len(segment) == 1 and last.default is not None
        may_be_absent &= shape in ("o", "c") or has_default
        pattern = f"(?:/{text}{pattern})?" if may_be_absent else f"/{text}{pattern}"
    return pattern + "/?"


def _check(constraint: str) -> Check:
    name, _, argument = constraint.partition("(")
    name, has_arguments = name.lower(), argument.endswith(")")
    if pattern := _PATTERNS.get(constraint.lower()):
        return re.compile(pattern, re.IGNORECASE | re.ASCII).fullmatch
    if name == "regex" and has_arguments:
        try:
            return re.compile(argument[:-1], re.IGNORECASE).search
        except re.error:  # .NET has syntax that Python lacks.
            return lambda _: True
    texts = argument[:-1].split(",") if has_arguments else ["?"] * ("(" in constraint)
    match name, [int(each) if _INTEGER.fullmatch(each) else None for each in texts]:
        case "int", []:
            low, high = -_INT, _INT - 1
        case "long", []:
            low, high = -_LONG, _LONG - 1
        case "min" | "minlength", [int(low)]:
            high = (_LONG if name == "min" else _INT) - 1
        case "max" | "maxlength", [int(high)]:
            low = -_LONG if name == "max" else 0
        case "length", [int(low)]:
            high = low
        case "length" | "range", [int(low), int(high)]:
            pass
        case _:
            raise HostError(f"ASP.NET has no route constraint {constraint!r}")
    if "length" in name and 0 <= low <= high < _INT:
        return lambda value: low <= len(value) <= high
    if "length" not in name and -_LONG <= low <= high < _LONG:
        return lambda value: _INTEGER.fullmatch(value) and low <= int(value) <= high
    raise HostError(f"the bounds of the route constraint {constraint!r} are out of range or order")
