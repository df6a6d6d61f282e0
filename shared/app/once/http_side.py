"""Finds the HTTP request of one call, asks who has sent it, and says what of it every copy must repeat."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import azure.functions as func

from ...idempotency import DeduplicationKey
from ...idempotency.diagnostics.awaited_reads import AccessCheck
from ...idempotency.keys.once_origin import Origin
from ...transports.http_answers import Problem, ProblemError
from ...transports.http_requests import body_of
from ...transports.signed_in import names_unproven_user
from ..callbacks import ask
from ..errors import DeclarationError
from . import origins, request_bodies
from .declaration import CALLER_NOT_STATED, NO_CALLER, OnceDeclaration
from .frameworks import is_from_asgi_middleware, is_request, is_routed_to
from .messages import Content

_NO_REQUEST = "caller= gets the HTTP request, but no argument is one. Add a parameter such as `request: Request`."

type WithBody = tuple[Content, Sequence[Any], Mapping[str, Any]]
"""A call's whole content, and the positional and keyword arguments with which to call the function."""


class HttpSide:
    """What one call has to do with HTTP. For most triggers, that is nothing."""

    def __init__(self, declaration: OnceDeclaration, trigger: str | None, message: Any, others: Iterable[Any]) -> None:
        """`message` is the argument of `identity`, and `others` are the remaining arguments."""
        request: Any = next(filter(is_request, (message, *others)), None)
        routed = None if trigger else is_routed_to(declaration.function, request)

        self.request = request
        self.is_routed = routed is True
        self.is_routed_elsewhere = routed is False
        self.is_route = trigger == "httpTrigger" or self.is_routed
        """Whether the function's result goes to a client."""
        self.is_subject = request is not None and (self.is_route or request is message)
        """Whether the call is about the request. A helper may also get one as a mere further argument."""

        self._declaration = declaration
        self._compares_all = self.is_subject and declaration.fingerprint is not None and not declaration.selector
        self._is_helper = not (trigger or self.is_routed)
        self._caller = ""
        self._form: bytes | None = None

    @property
    def has_unread_content(self) -> bool:
        return self._compares_all and not isinstance(self.request, func.HttpRequest)

    async def admit(self, environment: Mapping[str, str]) -> None:
        """Find out who calls, and whether the body has arrived.

        Raises `ProblemError`: 401 for an unproven user or if `caller=` names nobody, and 411 for a dropped body.
        """
        if callback := self._callback(environment):
            self._note_caller(await ask(callback, self.request))
        self._require_body()

    def admit_blocking(self, environment: Mapping[str, str]) -> None:
        """Like `admit`, but for a `def` function, which already has a thread."""
        if callback := self._callback(environment):
            with AccessCheck():
                self._note_caller(callback(self.request))
        self._require_body()

    def _require_body(self) -> None:
        """A call without its body would use up the key, and the client's mended retry would be refused or skipped."""
        request = self.request
        if isinstance(request, func.HttpRequest):
            body_of(request)
        elif is_from_asgi_middleware(request) and request.headers.get("content-length", "0") == "0":
            # The host forwards a body only if it has a length, so there is no need to read this one.
            body_of(func.HttpRequest(request.method, "", headers=request.headers, body=b""))

    def _callback(self, environment: Mapping[str, str]) -> Callable[[Any], Any] | None:
        """Make the checks that come before `caller=`, and return its function."""
        declaration = self._declaration
        if self.is_routed and declaration.caller is CALLER_NOT_STATED:
            raise DeclarationError(f"{declaration.name}: {NO_CALLER}")
        if declaration.caller and self.request is None:
            raise DeclarationError(f"{declaration.name}: {_NO_REQUEST}")
        if self._is_helper and declaration.caller is not CALLER_NOT_STATED and declaration.uncompared_parameters:
            raise DeclarationError(f"{declaration.name}: {declaration.uncompared_parameters}")

        if (self.is_subject or declaration.caller) and names_unproven_user(self.request.headers, environment):
            raise ProblemError(Problem.UNAUTHORIZED)
        return declaration.caller

    def _note_caller(self, caller: object) -> None:
        if not caller:
            raise ProblemError(Problem.UNAUTHORIZED)
        if not isinstance(caller, str):  # True, for example, would make all users one caller.
            found = type(caller).__name__
            raise DeclarationError(f"{self._declaration.name}: caller= must return a name as a str, not a {found}.")
        self._caller = caller

    def origin(self, key: DeduplicationKey) -> Origin:
        origin = origins.of_caller(key, self._caller) if self._caller else {}
        if self._form is not None:
            origin = {**origin, **origins.of_form(key, self._form)}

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

        self._form = read.form
        keywords = {name: readable(argument) for name, argument in kwargs.items()}
        return Content(read.body, beside=content), list(map(readable, args)), keywords
