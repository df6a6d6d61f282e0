"""Reads the signatures of the app's functions without evaluating annotations that the library does not need."""

import inspect
import sys
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, get_type_hints

_OPTIONS: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    _OPTIONS = {"annotation_format": Format.FORWARDREF}


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`, but an annotation may name a type that is not defined.

    Since Python 3.14, an annotation needs no quotes for a class that is defined later or imported only for type
    checking. Such a name becomes a `ForwardRef` here.
    """
    return inspect.signature(function, follow_wrapped=follow_wrapped, **_OPTIONS)


def evaluate(annotation: Any, function: Callable[..., Any]) -> Any:
    """Return the type that one annotation of `function` names, or `Any` if it is missing. Raises `NameError`.

    Evaluating all annotations at once could fail, because the others may name types that are not defined.
    """
    if annotation is inspect.Signature.empty:
        return Any

    inner = inspect.unwrap(getattr(function, "func", function))
    holder = SimpleNamespace(__annotations__={"it": annotation}, __type_params__=getattr(inner, "__type_params__", ()))
    return get_type_hints(holder, getattr(inner, "__globals__", {}), include_extras=True)["it"]
