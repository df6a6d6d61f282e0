"""Computes a digest of a function's source code, so that an edit to it can be noticed.

The digest covers the app's own functions, constants and class members that the function refers to by name. It does not
cover formatting, comments, docstrings, annotations or the function's name. It is the same on every machine.
"""

import ast
import copy
import functools
import hashlib
import inspect
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import CodeType, FunctionType

type _Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

_NOT_THE_APP = (Path(__file__).resolve().parents[2] / "idempotency", Path(sysconfig.get_path("stdlib")).resolve())


def code_digest(function: object) -> str:
    return hashlib.sha256("\n".join(source_parts(function)).encode(errors="replace")).hexdigest()[:8]


def source_parts(value: object, seen: set[int] | None = None) -> Iterator[str]:
    """Yield the normalised source of a callable and of what it uses. A plain value yields itself."""
    seen = set() if seen is None else seen
    value = getattr(value, "__func__", value)
    if isinstance(value, str | bytes | int | float | None):
        yield repr(value)
    elif id(value) in seen:
        return
    elif isinstance(value, tuple | list):
        for each in value:
            yield from source_parts(each, seen)
    elif isinstance(value, functools.partial):
        yield from source_parts((value.func, value.args, sorted(value.keywords.items())), seen)
    elif isinstance(value, FunctionType) and (node := _node_of(value.__code__)):
        seen.add(id(value))
        yield _normalised(node)
        yield from _references(node, value.__module__, seen)
        yield from source_parts(value.__defaults__, seen)
        for cell in value.__closure__ or ():
            with suppress(ValueError):  # the variable is not assigned yet
                yield from source_parts(cell.cell_contents, seen)
    elif hasattr(value, "__wrapped__"):
        yield from source_parts(value.__wrapped__, seen)
    elif hasattr(value, "__qualname__"):
        yield value.__qualname__
    elif callable(value):
        seen.add(id(value))
        yield from source_parts((type(value).__call__, sorted(getattr(value, "__dict__", {}).items())), seen)


def _references(node: ast.AST, module_name: str, seen: set[int]) -> Iterator[str]:
    """A constant is represented by its source, because its value could come from the machine's environment."""
    module = sys.modules.get(module_name)
    attributes = {each.attr for each in ast.walk(node) if isinstance(each, ast.Attribute)}
    for name in dict.fromkeys(each.id for each in ast.walk(node) if isinstance(each, ast.Name)):
        value = getattr(module, name, None)
        if inspect.isclass(value):
            yield from _members(value, attributes, seen)
        elif inspect.ismodule(value):
            if _tree(getattr(value, "__file__", None)):
                yield from _references(ast.Tuple([ast.Name(each) for each in sorted(attributes)]), value.__name__, seen)
        elif isinstance(getattr(value, "__wrapped__", value), FunctionType):
            yield from source_parts(value, seen)
        elif tree := _tree(getattr(module, "__file__", None)):
            yield from (ast.unparse(each) for each in tree.body if _assigned_name(each) == name)


def _members(owner: type, names: set[str], seen: set[int]) -> Iterator[str]:
    for base in owner.__mro__:
        tree = _tree(getattr(sys.modules.get(base.__module__), "__file__", None))
        for node in ast.walk(tree) if tree else ():
            if isinstance(node, ast.ClassDef) and node.name == base.__name__:
                yield from (ast.unparse(each) for each in node.body if _assigned_name(each) in names)
        for name in sorted(names & vars(base).keys()) if tree else ():
            yield from source_parts(getattr(vars(base)[name], "fget", vars(base)[name]), seen)


def _assigned_name(statement: ast.stmt) -> str | None:
    match statement:
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return name
    return None


@functools.cache
def _parsed(source: bytes) -> ast.Module:
    return ast.parse(source)


def _tree(file: str | None) -> ast.Module | None:
    """Parse one of the app's own files. Libraries are left out, because their source changes with each version."""
    path = Path(file or "").resolve()
    if path.suffix != ".py" or "site-packages" in path.parts or any(map(path.is_relative_to, _NOT_THE_APP)):
        return None
    try:
        return _parsed(path.read_bytes())
    except (OSError, SyntaxError):
        return None


def _node_of(code: CodeType) -> _Function | None:
    """Find a function's definition. A line can have several lambdas, so the position of the code decides."""
    tree = _tree(code.co_filename)
    starts = [(line, column) for line, _, column, end in code.co_positions() if line and end and column is not None]
    found = [
        node
        for node in (ast.walk(tree) if tree else ())
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)
        and getattr(node, "name", "<lambda>") == code.co_name
        and [*getattr(node, "decorator_list", ()), node][0].lineno == code.co_firstlineno
        and all(
            (node.lineno, node.col_offset) <= each <= (node.end_lineno, node.end_col_offset) for each in starts[-1:]
        )
    ]
    return found[-1] if found else None


def _normalised(node: _Function) -> str:
    if isinstance(node, ast.Lambda):
        body: list[ast.stmt] = [ast.Return(node.body)]
    else:
        body = node.body[1:] if ast.get_docstring(node) is not None else node.body
    parameters = {each.arg: f"_{n}" for n, each in enumerate([*node.args.posonlyargs, *node.args.args])}
    module = copy.deepcopy(ast.Module(body, []))
    for each in ast.walk(module):
        if isinstance(each, ast.Name):
            each.id = parameters.get(each.id, each.id)
    return ast.unparse(module)
