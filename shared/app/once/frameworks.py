"""Recognises the types of the Azure SDKs and of Starlette, without importing a package that the app may lack."""

import azure.functions as func


def is_from(value: object, package: str) -> bool:
    """Whether the package or module defines the value's class or one of its bases."""
    return any(f"{each.__module__}.".startswith(f"{package}.") for each in type(value).__mro__)


def is_request(value: object) -> bool:
    """FastAPI and HTTP streams use Starlette's classes."""
    return isinstance(value, func.HttpRequest) or is_from(value, "starlette.requests")
