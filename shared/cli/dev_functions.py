"""Describes an app's plain functions to the `dev` command: those that were declared with the SDK's own decorators."""

from ..app import DeclarationError, Declarations, declarations_of
from ..app.declarations.discovery import BESIDE_ONCE, GENERATED
from ..app.function_builders import builders_of
from ..operations.project.plain_functions import plain_bindings


def declaring(app: object) -> object:
    """Return `app`, or empty declarations in place of a `FunctionApp` that has only plain functions."""
    try:
        declarations_of(app)
    except DeclarationError:
        if any(each in GENERATED or each in BESIDE_ONCE for each in builders_of(app)):
            raise
        return Declarations()
    return app


def plain_function_plan(app: object) -> dict[str, object]:
    """Return the members of the plan that `dev` needs for plain functions."""
    described = declaring(app)
    return {
        "functions": plain_bindings(app),
        "sources": [each.source for each in declarations_of(described).consumers.values()],
        "console": described is app,
    }


def http_names(app: object, declarations: Declarations) -> set[str]:
    """Return the function names and routes of an app's HTTP functions, whether they are plain or consumers."""
    names = set()
    for function, bindings in plain_bindings(app).items():
        for each in bindings:
            if each["type"] == "httpTrigger":
                names |= {function, each.get("route") or function}
    for consumer in declarations.consumers.values():
        if consumer.methods:
            names |= {consumer.function_name, consumer.name, consumer.source}
    return names
