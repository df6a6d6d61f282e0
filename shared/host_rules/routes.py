"""ASP.NET Core route templates, such as `orders/{id:int:min(1)}`: which the host loads, and which paths they match."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise, zip_longest
from typing import Any, NamedTuple

_TOKEN = re.compile(r"(?P<literal>(?:[^{}/]|\{\{|\}\})++)|\{(?P<parameter>(?:[^{}]|\{\{|\}\})*+)\}|(?P<other>.)", re.S)
_PARAMETER = re.compile(r"(?P<stars>\*{0,2}+)(?P<name>.?[^:=]*?)(?P<rest>[:=].*?)?(?P<optional>\?)?", re.S)
_CONSTRAINT = re.compile(r":([^:=(]*\((?:[:=][^)]*\)|[^:=])*?(?:\)(?=[:=])|(?=[:=][^)]*\Z)|\Z)|[^:=]*)")
"""An argument ends at a `)` before another constraint or a default, but not at the first `)` after its own : or =."""
_INTEGER = re.compile(r"\s*[-+]?[0-9]{1,99}\s*", re.ASCII)
_NUMBER = r"\s*[-+]?([0-9][0-9,]*\.?[0-9]*|\.[0-9]+)"
_GUID = "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_FORMATS = {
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
_ARGUMENT_COUNTS = {
    **dict.fromkeys((*_FORMATS, "int", "long"), (0,)),
    **dict.fromkeys(("max", "maxlength", "min", "minlength", "regex"), (1,)),
    "length": (1, 2),
    "range": (2,),
}
_INEXACT = ("regex", "datetime")
"""The constraints that accept more here than in .NET."""
_RESERVED = ("admin", "runtime")

type _Constraint = Callable[[str], object]
"""Returns a true value if it accepts a parameter's value."""


class InvalidRoute(ValueError):
    """The Functions host cannot parse a route template. The message states the rule."""


@dataclass(frozen=True, slots=True)
class Route:
    """The route of an HTTP trigger, which need not be a valid template."""

    text: str
    methods: frozenset[str]
    """Empty if the trigger accepts every method."""

    @staticmethod
    def of(function_name: str, trigger: Mapping[str, Any]) -> "Route":
        """Read a trigger as it appears in function.json. Without a route, the host uses the function's name."""
        text = str(trigger.get("route") or "")
        return Route(text if text.strip() else function_name, frozenset(trigger.get("methods") or ()))

    @property
    def reserved_word(self) -> str | None:
        """The host does not load a route that starts with a reserved word."""
        return next((word for word in _RESERVED if self.text.strip("/").lower().startswith(word)), None)

    def conflicts_with(self, other: "Route") -> bool:
        """The host loads only the first of two routes that conflict."""
        shares_method = not self.methods or not other.methods or bool(self.methods & other.methods)
        return shares_method and self.text.strip("/").lower() == other.text.strip("/").lower()

    def hides(self, later: "Route") -> bool:
        """Whether this route is certain to match every request of another, apart from a webhook's handshake.

        Both must be valid. Each segment is judged by itself, so a route that is hidden in a subtler way is missed.
        """
        needed = later.methods - {"OPTIONS"} or later.methods
        if self.methods and not (needed and needed <= self.methods):
            return False

        for segment, other in zip_longest(_segments(self.text), _segments(later.text), fillvalue=()):
            if any(isinstance(part, Parameter) and part.is_catch_all and not part.constraints for part in segment):
                return True
            if not _covers(segment, other):
                return False
        return True


def host_order(function_name: str) -> str:
    """Return the sort key of a function. The host takes the first route that matches, and not the most specific."""
    return function_name.upper()


class Parameter(NamedTuple):
    name: str
    constraints: Mapping[str, _Constraint]
    """By their text."""
    default: str | None
    is_catch_all: bool
    is_optional: bool

    @property
    def may_be_absent(self) -> bool:
        return self.is_catch_all or self.is_optional or self.default is not None

    @property
    def accepts_absence(self) -> bool:
        """A constraint also judges a default, and an empty catch-all."""
        return self.is_optional or (self.may_be_absent and not self.constraints)


class Template(NamedTuple):
    parameters: Sequence[Parameter]
    pattern: str
    """A regular expression with one group for each parameter."""

    def match(self, path: str) -> dict[str, str] | None:
        """Return the route values for a decoded path that starts with a slash, or None if it does not match."""
        found = re.fullmatch(self.pattern, path, re.IGNORECASE)
        if not found:
            return None
        values = {}
        for parameter, given in zip(self.parameters, found.groups(), strict=True):
            value = given or parameter.default
            is_checked = value or not parameter.is_optional
            if is_checked and not all(accepts(value or "") for accepts in parameter.constraints.values()):
                return None
            if value is not None:
                values[parameter.name] = value
        return values


def parse_template(text: str) -> Template:
    """Raises `InvalidRoute` if the host would refuse the template."""
    segments = list(_segments(text))
    for index, segment in enumerate(segments):
        _check_segment(segment, is_last=index == len(segments) - 1)
    parameters = [part for segment in segments for part in segment if isinstance(part, Parameter)]
    if len({each.name.lower() for each in parameters}) < len(parameters):
        raise InvalidRoute("Two parameters have the same name, ignoring case. Rename one.")
    return Template(parameters, _pattern(segments))


def _covers(segment: Sequence[str | Parameter], other: Sequence[str | Parameter]) -> bool:
    """Whether one segment is certain to accept all that another does. An empty one stands for a missing segment."""
    match segment, other:
        case [Parameter() as own], []:
            return own.accepts_absence
        case [Parameter() as own], [str() as literal]:
            rules = own.constraints.items()
            return all(not text.lower().startswith(_INEXACT) and accepts(literal) for text, accepts in rules)
        case [Parameter() as own], [Parameter() as theirs]:
            has_room = own.accepts_absence or not theirs.may_be_absent
            return has_room and not theirs.is_catch_all and own.constraints.keys() <= theirs.constraints.keys()
        case [Parameter() as own], _:
            return not own.constraints
    return list(map(_without_name, segment)) == list(map(_without_name, other))


def _without_name(part: str | Parameter) -> object:
    return part.lower() if isinstance(part, str) else (set(part.constraints), part.is_optional)


def _segments(template: str) -> Iterator[list[str | Parameter]]:
    if template.startswith("~") and not template.startswith("~/"):
        raise InvalidRoute("A route cannot start with ~. Remove it.")
    segment: list[str | Parameter] = []
    for token in _TOKEN.finditer(re.sub("^~?/", "", template)):
        if token["parameter"] is not None:
            segment.append(_parameter(_unescaped(token["parameter"])))
        elif token["literal"]:
            if "?" in token["literal"]:
                raise InvalidRoute("A route cannot contain a query string. Remove the ? and what follows it.")
            segment.append(_unescaped(token["literal"]))
        elif token["other"] != "/":
            raise InvalidRoute("A brace has no partner. Close the parameter, or double a brace that is literal.")
        elif not segment:
            raise InvalidRoute("A segment is empty. Remove the extra slash.")
        else:
            yield segment
            segment = []
    if segment:
        yield segment


def _unescaped(text: str) -> str:
    return text.replace("{{", "{").replace("}}", "}")


def _check_segment(segment: Sequence[str | Parameter], *, is_last: bool) -> None:
    if any(isinstance(first, Parameter) and isinstance(second, Parameter) for first, second in pairwise(segment)):
        raise InvalidRoute("Two parameters are adjacent. Separate them with a slash or other text.")
    for part in segment:
        if isinstance(part, Parameter) and len(segment) > 1 and part.is_optional and segment[-2:] != [".", part]:
            raise InvalidRoute("An optional parameter must fill its segment, or end it as in {name}.{extension?}.")
        if isinstance(part, Parameter) and part.is_catch_all and (len(segment) > 1 or not is_last):
            raise InvalidRoute("A catch-all parameter must fill the last segment, as in files/{*path}.")


def _parameter(text: str) -> Parameter:
    found = _PARAMETER.fullmatch(text)
    if not found or not re.fullmatch(r"[^{}/?*]+", found["name"]):
        raise InvalidRoute("A parameter needs a name without any of { } / ? *.")
    rest, constraints = found["rest"] or "", {}
    while constraint := _CONSTRAINT.match(rest):
        rest = rest[constraint.end() :]
        if constraint[1]:
            constraints[constraint[1]] = _constraint(constraint[1])
    if found["optional"] and (found["stars"] or rest):
        raise InvalidRoute("A catch-all parameter, or one with a default, is already optional. Remove the ?.")
    default = rest.removeprefix("=") if rest else None
    return Parameter(found["name"], constraints, default, bool(found["stars"]), bool(found["optional"]))


def _constraint(text: str) -> _Constraint:
    name, opened, argument = text[:-1].partition("(") if "(" in text and text.endswith(")") else (text, "", "")
    if (name := name.lower()) not in _ARGUMENT_COUNTS:
        raise InvalidRoute(
            f"ASP.NET has no constraint {name!r}. Use one of {', '.join(sorted(_ARGUMENT_COUNTS))}. "
            "Any text is {name}, and the rest of the path is {*name}."
        )
    arguments = [] if not opened else [argument] if name == "regex" else argument.split(",")
    if len(arguments) not in (counts := _ARGUMENT_COUNTS[name]):
        expected = " or ".join(("no parentheses", "one argument", "two arguments")[count] for count in counts)
        raise InvalidRoute(f"The constraint {name} takes {expected}.")
    if name == "regex":
        return lambda value: _contains(argument, value)
    if name in _FORMATS:
        return re.compile(_FORMATS[name], re.IGNORECASE | re.ASCII | re.DOTALL).fullmatch
    low, high = _bounds(name, arguments)
    if "length" in name:
        return lambda value: low <= len(value) <= high
    return lambda value: _INTEGER.fullmatch(value) and low <= int(value) <= high


def _contains(pattern: str, value: str) -> bool:
    try:
        return bool(re.search(pattern, value, re.IGNORECASE))
    except re.error:  # .NET has syntax that Python lacks.
        return True


def _bounds(name: str, arguments: Sequence[str]) -> tuple[int, int]:
    """Return the smallest and largest number, or length, that a constraint accepts."""
    if name == "int":
        return -(2**31), 2**31 - 1
    allowed = range(2**31) if "length" in name else range(-(2**63), 2**63)
    bounds = [int(each) for each in arguments if _INTEGER.fullmatch(each)]
    if len(bounds) < len(arguments) or bounds != sorted(bounds) or not all(each in allowed for each in bounds):
        raise InvalidRoute(
            f"The constraint {name} takes whole numbers from {allowed[0]} to {allowed[-1]}, the smallest first."
        )
    low = allowed[0] if name in ("long", "max", "maxlength") else bounds[0]
    high = allowed[-1] if name in ("long", "min", "minlength") else bounds[-1]
    return low, high


def _pattern(segments: Sequence[Sequence[str | Parameter]]) -> str:
    """Build the pattern from its end, because a segment may be absent only if all later ones are."""
    pattern, may_be_absent = "", True
    for segment in reversed(segments):
        pieces = [re.escape(part) if isinstance(part, str) else "([^/]+)" for part in segment]
        match segment:
            case [Parameter(is_catch_all=True)]:
                pieces = ["(.*)"]
            case [Parameter() as only]:
                may_be_absent &= only.may_be_absent
            case [*_, Parameter(), ".", Parameter(is_optional=True)]:
                pieces[-3:] = [r"([^/]+?)(?:\.([^/.]+))?"]
                may_be_absent = False
            case _:
                may_be_absent = False
        pattern = f"/{''.join(pieces)}{pattern}"
        if may_be_absent:
            pattern = f"(?:{pattern})?"
    return pattern + "/?"
