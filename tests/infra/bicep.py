"""Parses Bicep files into Python values, without the compiler and without evaluating anything.

Object, array, string, number and boolean literals become their Python equivalents. A for-expression becomes a `Loop`,
and any other expression becomes an `Expression` that holds its source text.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import tree_sitter_bicep
from tree_sitter import Language, Node, Parser

_PARSER = Parser(Language(tree_sitter_bicep.language()))

type Value = str | int | bool | list[Value] | dict[str, Value] | Expression | Loop | None


@dataclass(frozen=True, slots=True)
class Expression:
    """An expression that is only evaluated during deployment."""

    text: str


@dataclass(frozen=True, slots=True)
class Loop:
    """A Bicep for-expression: `[for item in <over>: <body>]`."""

    over: str
    """The source text of the collection that the loop iterates over."""
    body: Value


@dataclass(frozen=True, slots=True, kw_only=True)
class Resource:
    symbol: str
    """The symbolic name. A nested resource is named `parent::child`."""
    type: str
    """Full type without the version, such as `Microsoft.Storage/storageAccounts`."""
    version: str
    existing: bool
    """Whether it is declared with the `existing` keyword."""
    condition: str | None
    """The source text of the `if (…)` condition."""
    over: str | None
    """If the resource is declared with `[for item in collection: ...]`, the source text of `collection`."""
    body: Mapping[str, Value]


@dataclass(frozen=True, slots=True, kw_only=True)
class Module:
    symbol: str
    path: Path
    """The path of the module's file, which may not exist."""
    condition: str | None
    """The source text of the `if (…)` condition."""
    body: Mapping[str, Value]
    """The declaration's properties, such as `name`, `scope` and `params`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BicepFile:
    path: Path
    scope: str
    """The target scope, which defaults to `resourceGroup`."""
    parameters: Mapping[str, bool]
    """Whether each parameter has a default, by parameter name."""
    decorators: Mapping[str, str]
    """The source text of each parameter's decorators, by parameter name."""
    variables: Mapping[str, Value]
    resources: tuple[Resource, ...]
    """All resource declarations, including nested ones."""
    modules: tuple[Module, ...]
    outputs: Mapping[str, Value]
    loaded: tuple[Path, ...]
    """The files that this one embeds at compile time, with functions such as `loadTextContent`."""

    def made(self, type: str) -> list[Resource]:
        """Return the resources of this type that the file creates, excluding `existing` references."""
        return [one for one in self.resources if one.type == type and not one.existing]

    def the(self, type: str) -> Resource:
        """Return the only resource of this type that the file creates."""
        (one,) = self.made(type)
        return one


def read(path: Path) -> BicepFile:
    root = _PARSER.parse(path.read_bytes()).root_node
    parameters, decorators, variables, outputs = {}, {}, {}, {}
    modules: list[Module] = []
    pending = ""
    for node in root.named_children:
        match node.type:
            case "decorators":
                pending = _text(node)
                continue
            case "parameter_declaration":
                parameters[_text(node.named_children[0])] = any(child.type == "=" for child in node.children)
                decorators[_text(node.named_children[0])] = pending
            case "variable_declaration":
                variables[_text(node.named_children[0])] = value_of(node.named_children[-1])
            case "output_declaration":
                outputs[_text(node.named_children[0])] = value_of(node.named_children[-1])
            case "module_declaration":
                modules.append(_module(node, path))
        pending = ""
    scopes = [
        _unquoted(node.named_children[0]) for node in root.named_children if node.type == "target_scope_assignment"
    ]
    return BicepFile(
        path=path,
        scope=scopes[0] if scopes else "resourceGroup",
        parameters=parameters,
        decorators=decorators,
        variables=variables,
        resources=tuple(_resources(root, "", "")),
        modules=tuple(modules),
        outputs=outputs,
        loaded=tuple(_loaded(root, path)),
    )


def value_of(node: Node) -> Value:
    """Convert a syntax tree node to a Python value."""
    match node.type:
        case "string" if not any(child.type == "interpolation" for child in node.named_children):
            return _unquoted(node)
        case "number":
            return int(_text(node))
        case "boolean":
            return _text(node) == "true"
        case "null":
            return None
        case "array":
            return [value_of(child) for child in node.named_children]
        case "object":
            return _object(node)
        case "for_statement":
            return Loop(_text(_loop_collection(node)), value_of(node.named_children[-1]))
        case _:
            return Expression(_text(node))


def _object(node: Node) -> dict[str, Value]:
    pairs = [child.named_children for child in node.named_children if child.type == "object_property"]
    return {_unquoted(pair[0]): value_of(pair[-1]) for pair in pairs if len(pair) > 1}


def _loop_collection(loop: Node) -> Node:
    """Return the collection of a for-expression, which is its second-to-last child."""
    return loop.named_children[-2]


def _resources(node: Node, outer_symbol: str, outer_type: str) -> Iterator[Resource]:
    for child in node.named_children:
        if child.type != "resource_declaration":
            yield from _resources(child, outer_symbol, outer_type)
            continue
        symbol = outer_symbol + _text(child.named_children[0])
        kind, _, version = _unquoted(child.named_children[1]).partition("@")
        condition, over, body = _unwrap(child.named_children[-1])
        yield Resource(
            symbol=symbol,
            type=f"{outer_type}{kind}",
            version=version,
            existing=any(part.type == "existing" for part in child.children),
            condition=condition,
            over=over,
            body=_object(body),
        )
        yield from _resources(body, f"{symbol}::", f"{outer_type}{kind}/")


def _module(node: Node, path: Path) -> Module:
    condition, _, body = _unwrap(node.named_children[-1])
    target = path.parent / _unquoted(node.named_children[1])
    return Module(symbol=_text(node.named_children[0]), path=target, condition=condition, body=_object(body))


def _unwrap(node: Node) -> tuple[str | None, str | None, Node]:
    """Return the condition, the loop collection and the body of a declaration."""
    match node.type:
        case "if_statement":
            return _text(node.named_children[0]), None, node.named_children[-1]
        case "for_statement":
            condition, _, body = _unwrap(node.named_children[-1])
            return condition, _text(_loop_collection(node)), body
        case _:
            return None, None, node


def _loaded(node: Node, path: Path) -> Iterator[Path]:
    if node.type == "call_expression" and _text(node.named_children[0]).startswith("load"):
        yield path.parent / _unquoted(node.named_children[1].named_children[0])
    for child in node.named_children:
        yield from _loaded(child, path)


def _unquoted(node: Node) -> str:
    """Return a string literal without its quotes, or an identifier unchanged."""
    if node.type != "string":
        return _text(node)
    text = _text(node)
    quotes = 3 if text.startswith("'''") else 1
    return text[quotes:-quotes].replace("\\'", "'")


def _text(node: Node) -> str:
    assert node.text is not None
    return node.text.decode()
