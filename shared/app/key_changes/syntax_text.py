"""Writes a syntax tree as a text that every version of Python agrees on, unlike `ast.unparse` and `ast.dump`."""

import ast

_NOTATION = frozenset({"kind", "str", "is_lazy"})
"""The fields that change no result: a string's prefix `u`, the source of a t-string's value, and `lazy import`."""


def syntax_text(node: object) -> str:
    """Empty fields are left out, so that a field which a later version adds changes nothing until it is used."""
    match node:
        case ast.Constant():
            return f"Constant({node.value!r})"
        case ast.JoinedStr():
            return f"JoinedStr({syntax_text(_joined(node.values))})"
        case ast.FormattedValue(format_spec=ast.Constant() as spec):  # Python 3.13.0 does not wrap every format spec.
            return syntax_text(ast.FormattedValue(node.value, node.conversion, ast.JoinedStr([spec])))
        case ast.AST():
            fields = {name: value for name, value in ast.iter_fields(node) if name not in _NOTATION}
            texts = [f"{name}={syntax_text(fields[name])}" for name in sorted(fields) if fields[name] not in (None, [])]
            return f"{type(node).__name__}({', '.join(texts)})"
        case list():
            return f"[{', '.join(map(syntax_text, node))}]"
    return repr(node)


def _joined(values: list[ast.expr]) -> list[str | ast.expr]:
    """Join the adjacent literal parts of an f-string and drop empty ones, because parsers differ in that."""
    parts: list[str | ast.expr] = []
    for value in values:
        if not isinstance(value, ast.Constant):
            parts.append(value)
        elif parts and isinstance(parts[-1], str):
            parts[-1] += str(value.value)
        elif value.value:
            parts.append(str(value.value))
    return parts
