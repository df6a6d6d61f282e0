"""Parses ASP.NET Core route templates, such as `orders/{id:int:min(1)}`, by the rules of the Functions host."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

_TOKEN = re.compile(r"(?P<literal>(?:[^{}/]|\{\{|\}\})++)|\{(?P<parameter>(?:[^{}]|\{\{|\}\})*+)\}|(?P<other>.)", re.S)
_PARAMETER = re.compile(r"(?P<stars>\*{0,2}+)(?P<name>.?[^:=]*?)(?P<rest>[:=].*?)?(?P<optional>\?)?", re.S)
_CONSTRAINT = re.compile(r":([^:=(]*\((?:[:=][^)]*\)|[^:=])*?(?:\)(?=[:=])|(?=[:=][^)]*\Z)|\Z)|[^:=]*)")
"""An argument ends at a `)` before another constraint or a default, but not at the first `)` after its own : or =."""
_ARGUMENT_COUNTS = {
    **dict.fromkeys(("alpha", "bool", "datetime", "decimal", "double", "file", "float", "guid", "int"), (0,)),
    **dict.fromkeys(("long", "nonfile", "required"), (0,)),
    **dict.fromkeys(("max", "maxlength", "min", "minlength", "regex"), (1,)),
    "length": (1, 2),
    "range": (2,),
}


class InvalidRoute(ValueError):
    """The Functions host cannot parse a route template. The message states the rule."""


@dataclass(frozen=True, slots=True)
class Constraint:
    name: str
    """The name in lower case."""
    bounds: Sequence[int] = ()
    pattern: str = ""


@dataclass(frozen=True, slots=True)
class Parameter:
    name: str
    constraints: Sequence[Constraint]
    is_catch_all: bool
    is_optional: bool


def route_parameters(template: str) -> list[Parameter]:
    """Return the parameters of a template. Raises `InvalidRoute` if the host would refuse the template."""
    segments = list(_segments(template))
    for index, segment in enumerate(segments):
        _check_segment(segment, is_last=index == len(segments) - 1)
    parameters = [part for segment in segments for part in segment if isinstance(part, Parameter)]
    if len({each.name.lower() for each in parameters}) < len(parameters):
        raise InvalidRoute("Two parameters have the same name, ignoring case. Rename one.")
    return parameters


def _segments(template: str) -> Iterator[list[str | Parameter]]:
    if template.startswith("~") and not template.startswith("~/"):
        raise InvalidRoute("A route cannot start with ~. Remove it.")
    segment: list[str | Parameter] = []
    for token in _TOKEN.finditer(re.sub("^~?/", "", template)):
        if token["parameter"] is not None:
            segment.append(_parameter(token["parameter"].replace("{{", "{").replace("}}", "}")))
        elif token["literal"]:
            if "?" in token["literal"]:
                raise InvalidRoute("A route cannot contain a query string. Remove the ? and what follows it.")
            segment.append(token["literal"])
        elif token["other"] != "/":
            raise InvalidRoute("A brace has no partner. Close the parameter, or double a brace that is literal.")
        elif not segment:
            raise InvalidRoute("A segment is empty. Remove the extra slash.")
        else:
            yield segment
            segment = []
    if segment:
        yield segment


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
    rest, constraints = found["rest"] or "", []
    while constraint := _CONSTRAINT.match(rest):
        rest = rest[constraint.end() :]
        if constraint[1]:
            constraints.append(_constraint(constraint[1]))
    if found["optional"] and (found["stars"] or rest):
        raise InvalidRoute("A catch-all parameter, or one with a default, is already optional. Remove the ?.")
    return Parameter(found["name"], constraints, bool(found["stars"]), bool(found["optional"]))


def _constraint(text: str) -> Constraint:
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
        return Constraint(name, pattern=argument)
    allowed = range(2**31) if "length" in name else range(-(2**63), 2**63)
    bounds = [int(each) for each in arguments if re.fullmatch(r"\s*[-+]?[0-9]{1,99}\s*", each, re.ASCII)]
    if len(bounds) < len(arguments) or bounds != sorted(bounds) or not all(each in allowed for each in bounds):
        raise InvalidRoute(
            f"The constraint {name} takes whole numbers from {allowed[0]} to {allowed[-1]}, the smallest first."
        )
    return Constraint(name, bounds)
