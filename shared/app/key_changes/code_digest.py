"""Computes a digest of a function's source code, so that an edit to it can be noticed.

The digest covers the app's own functions, constants and class members that the function refers to by name. It does not
cover formatting, comments, docstrings, annotations or the function's name. It is the same on every machine and
under every version of Python.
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
from dataclasses import dataclass, field
from pathlib import Path
from types import CodeType, FunctionType

from .syntax_text import syntax_text

type _Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

_LIBRARY = (
    *("__init__.py", "app", "cli", "console", "host_rules", "idempotency", "network", "operations"),
    *("parking", "relay", "stores", "telemetry", "testing", "timers", "transports"),
)
"""In a clone, the package's folder also holds the sample and the owner's code, which belong to the app."""
_NOT_THE_APP = (
    *(Path(__file__).resolve().parents[2] / name for name in _LIBRARY),
    Path(sysconfig.get_path("stdlib")).resolve(),
)


@dataclass(frozen=True, slots=True)
class _Walk:
    is_old: bool
    """Whether to read the code exactly as version 0.4.0 did, whose result depends on the version of Python."""
    seen: set[int] = field(default_factory=set)

    def text(self, node: ast.AST) -> str:
        return ast.unparse(node) if self.is_old else syntax_text(node)


def code_digest(function: object) -> str:
    text = "\n".join(_parts(function, _Walk(is_old=False)))
    # `repr` escapes only those characters that its version of Unicode lacks, so escape the others too.
    return hashlib.sha256(text.encode("ascii", "backslashreplace")).hexdigest()[:12]


def old_digest(function: object) -> str:
    """Return the digest that version 0.4.0 records under this version of Python."""
    return hashlib.sha256("\n".join(source_parts(function)).encode(errors="replace")).hexdigest()[:8]


def source_parts(value: object) -> Iterator[str]:
    """Yield the normalised source of a callable and of what it uses. A plain value yields itself."""
    return _parts(value, _Walk(is_old=True))


def _parts(value: object, walk: _Walk) -> Iterator[str]:
    value = getattr(value, "__func__", value)
    if isinstance(value, str | bytes | int | float | None):
        yield repr(value)
    elif id(value) in walk.seen:
        return
    elif isinstance(value, tuple | list):
        for each in value:
            yield from _parts(each, walk)
    elif isinstance(value, functools.partial):
        yield from _parts((value.func, value.args, sorted(value.keywords.items())), walk)
    elif isinstance(value, FunctionType) and (node := _node_of(value.__code__, walk)):
        walk.seen.add(id(value))
        yield walk.text(_normalised(node))
        yield from _references(node, value.__module__, walk)
        yield from _parts(value.__defaults__, walk)
        yield from _closure(value, node, walk)
    elif hasattr(value, "__wrapped__"):
        yield from _parts(value.__wrapped__, walk)
    elif hasattr(value, "__qualname__"):
        yield value.__qualname__
    elif callable(value):
        walk.seen.add(id(value))
        yield from _parts((type(value).__call__, sorted(getattr(value, "__dict__", {}).items())), walk)


def _closure(function: FunctionType, node: _Function, walk: _Walk) -> Iterator[str]:
    """From Python 3.14 on, a closure lacks the variables that only the annotations of local variables use."""
    annotations = [each.annotation for each in ast.walk(node) if isinstance(each, ast.AnnAssign)]
    in_annotations = [name for each in annotations for name in _names(each)]
    unused = {name for name in in_annotations if in_annotations.count(name) == _names(node).count(name)}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        if walk.is_old or name not in unused:
            with suppress(ValueError):  # the variable is not assigned yet
                yield from _parts(cell.cell_contents, walk)


def _names(node: ast.AST) -> list[str]:
    return [each.id for each in ast.walk(node) if isinstance(each, ast.Name)]


def _references(node: ast.AST, module_name: str, walk: _Walk) -> Iterator[str]:
    """A constant is represented by its source, because its value could come from the machine's environment."""
    module = sys.modules.get(module_name)
    attributes = {each.attr for each in ast.walk(node) if isinstance(each, ast.Attribute)}
    for name in dict.fromkeys(_names(node)):
        value = getattr(module, name, None)
        if inspect.isclass(value):
            yield from _members(value, attributes, walk)
        elif inspect.ismodule(value):
            if _tree(getattr(value, "__file__", None)):
                yield from _references(ast.Tuple([ast.Name(each) for each in sorted(attributes)]), value.__name__, walk)
        elif isinstance(getattr(value, "__wrapped__", value), FunctionType):
            # A library's function yields only its name, and nothing under a version of Python that has it in C.
            yield from (each for each in _parts(value, walk) if walk.is_old or each != name)
        elif tree := _tree(getattr(module, "__file__", None)):
            yield from (walk.text(each) for each in tree.body if _assigned_name(each) == name)


def _members(owner: type, names: set[str], walk: _Walk) -> Iterator[str]:
    for base in owner.__mro__:
        tree = _tree(getattr(sys.modules.get(base.__module__), "__file__", None))
        for node in ast.walk(tree) if tree else ():
            if isinstance(node, ast.ClassDef) and node.name == base.__name__:
                yield from (walk.text(each) for each in node.body if _assigned_name(each) in names)
        for name in sorted(names & vars(base).keys()) if tree else ():
            yield from _parts(getattr(vars(base)[name], "fget", vars(base)[name]), walk)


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


def _node_of(code: CodeType, walk: _Walk) -> _Function | None:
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
    if not starts and not walk.is_old:  # Python 3.12 gives no position to a lambda that returns a constant.
        found = [node for node in found if _compiles_to(node, code)] or found
    return found[-1] if found else None


def _compiles_to(node: _Function, code: CodeType) -> bool:
    if not isinstance(node, ast.Lambda):
        return False
    constants = compile(ast.Expression(node), code.co_filename, "eval").co_consts
    compiled = [(each.co_code, each.co_consts) for each in constants if isinstance(each, CodeType)]
    return (code.co_code, code.co_consts) in compiled


def _normalised(node: _Function) -> ast.Module:
    if isinstance(node, ast.Lambda):
        body: list[ast.stmt] = [ast.Return(node.body)]
    else:
        body = node.body[1:] if ast.get_docstring(node) is not None else node.body
    parameters = {each.arg: f"_{n}" for n, each in enumerate([*node.args.posonlyargs, *node.args.args])}
    module = copy.deepcopy(ast.Module(body, []))
    for each in ast.walk(module):
        if isinstance(each, ast.Name):
            each.id = parameters.get(each.id, each.id)
    return module
