"""Finds a handler that a retry package repeats, because every try stages its writes in the same unit of work."""

import inspect
from collections.abc import Iterator

from ..declarations.declarations import ConsumerDeclaration

_RETRY_PACKAGES = ("tenacity", "backoff", "stamina")
_REPEATS_WRITES = (
    "The decorator from {package} retries the handler without discarding the failed try's writes and messages, so they "
    "can be applied twice. Remove it and list the exceptions in transient=, or move it to a function that does not "
    "use `work`."
)


def retry_decorators(declaration: ConsumerDeclaration) -> Iterator[str]:
    if declaration.options.latest_state:  # Its handler has no unit of work.
        return

    handler = getattr(declaration.handler, "func", declaration.handler)
    wrapper = inspect.unwrap(handler, stop=lambda function: _package_of(function) in _RETRY_PACKAGES)
    if hasattr(wrapper, "__wrapped__"):
        yield _REPEATS_WRITES.format(package=_package_of(wrapper))


def _package_of(function: object) -> str:
    """Return the package that defines the function. `functools.wraps` overwrites `__module__`, but not the globals."""
    module: str = getattr(function, "__globals__", {}).get("__name__", "")
    return module.partition(".")[0]
