"""Finds the HTTP request of one call, asks who has sent it, and says what of it every copy must repeat."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import azure.functions as func

from ...idempotency import DeduplicationKey
from ...idempotency.identity.origin import Origin
from ...transports.http_answers import Problem, ProblemError
from ..errors import DeclarationError
from . import origins, request_bodies
from .declaration import CALLER_NOT_STATED, NO_CALLER, OnceDeclaration
from .frameworks import is_request, is_routed_to
from .messages import Content

_NO_REQUEST = "caller= gets the HTTP request, but no argument is one. Add a parameter such as `request: Request`."

type WithBody = tuple[Content, Sequence[Any], Mapping[str, Any]]
"""A call's whole content, and the positional and keyword arguments with which to call the function."""


class HttpSide:
    """What one call has to do with HTTP. For most triggers, that is nothing."""

    def __init__(self, declaration: OnceDeclaration, trigger: str | None, message: Any, others: Iterable[Any]) -> None:
        """`message` is the argument of `identity`, and `others` are the remaining arguments."""
        self.request = request = next(filter(is_request, (message, *others)), None)
        routed = None if trigger or request is None else is_routed_to(declaration.function, request)

        self.is_routed = routed is True
        self.is_routed_elsewhere = routed is False
        self.is_route = trigger == "httpTrigger" or self.is_routed
        """Whether the function's result goes to a client."""
        self.is_subject = request is not None and (self.is_route or request is message)
        """Whether the call is about the request. A helper may also get one as a mere further argument."""

        self._declaration = declaration
        self._compares_all = self.is_subject and declaration.fingerprint == "content"
        self._caller = ""

    @property
    def has_unread_content(self) -> bool:
        return self._compares_all and not isinstance(self.request, func.HttpRequest)

    def ask_caller(self) -> Any:
        """Return the result of `caller=`, which may be awaitable."""
        declaration = self._declaration
        if self.is_routed and declaration.caller is CALLER_NOT_STATED:
            raise DeclarationError(f"{declaration.name}: {NO_CALLER}")
        if declaration.caller and self.request is None:
            raise DeclarationError(f"{declaration.name}: {_NO_REQUEST}")
        return declaration.caller(self.request) if declaration.caller else None

    def admit(self, caller: object) -> None:
        """Note the result of `caller=`. Raises `ProblemError` (401) if it names nobody."""
        if not self._declaration.caller:
            return
        if not caller:
            raise ProblemError(Problem.UNAUTHORIZED)
        if not isinstance(caller, str):  # True, for example, would make all users one caller.
            found = type(caller).__name__
            raise DeclarationError(f"{self._declaration.name}: caller= must return a name as a str, not a {found}.")
        self._caller = caller

    def origin(self, key: DeduplicationKey) -> Origin:
        origin = origins.of_caller(key, self._caller) if self._caller else {}
        selects_content = self.is_route and self.is_subject and self._declaration.selector
        if self._compares_all or selects_content:
            return {**origin, **origins.of_request(key, self.request, with_query=self._compares_all)}
        return origin

    async def with_body(self, content: Content, args: Sequence[Any], kwargs: Mapping[str, Any]) -> WithBody:
        read = await request_bodies.read(self.request, is_route=self.is_route)
        return self._with(read, content, args, kwargs)

    def with_body_blocking(
        self, content: Content, args: Sequence[Any], kwargs: Mapping[str, Any], loop: asyncio.AbstractEventLoop | None
    ) -> WithBody:
        read = request_bodies.read_blocking(self.request, loop, is_route=self.is_route)
        return self._with(read, content, args, kwargs)

    def _with(
        self, read: request_bodies.Read, content: Content, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> WithBody:
        def readable(argument: object) -> object:
            return read.request if argument is self.request else argument

        keywords = {name: readable(argument) for name, argument in kwargs.items()}
        return Content(read.body, beside=content), list(map(readable, args)), keywords
