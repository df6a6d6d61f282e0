"""Wraps a user's function, so that each call first claims its key and a copy gets the recorded result."""

import asyncio
import inspect
import logging
from collections.abc import Callable, Coroutine, Mapping, Sequence
from http import HTTPStatus
from typing import Any

import azure.functions as func

from ...idempotency import DeduplicationKey, Duplicate, Reason, Refused, Rejected, Rejection, TransientFailure
from ...idempotency.errors import Contended
from ...idempotency.once import Run
from ...transports import http_answers
from ...transports.http_answers import Problem
from ...transports.parking import ParkedEvent
from . import messages, results
from .callers import UNFINISHED
from .declaration import OnceDeclaration
from .runner import RUNNER, Runner
from .wrapping import wrap

ATTRIBUTE = "_idempotent_once"
"""The wrapper's attribute that holds its `Protected`. `functools.wraps` copies it to outer wrappers."""
_BROKER_TRIGGERS = ("queueTrigger", "serviceBusTrigger", "eventHubTrigger")
_logger = logging.getLogger("idempotency.once")


class ServerError(Exception):
    """Stands for a 5xx response in telemetry. It is never raised."""


class Protected:
    """A `once` function. `wrapper` takes the function's place, with the same signature and kind."""

    def __init__(self, declaration: OnceDeclaration, runner: Callable[[], Runner]) -> None:
        self.declaration = declaration
        self.signature = inspect.signature(declaration.function)
        self.parameter = str(declaration.first_parameter)
        """The parameter that `identity` receives."""
        self.bindings: Mapping[str, Mapping[str, Any]] = {}
        """The function's bindings, by parameter. They are known once the app is indexed, and empty for a helper."""
        self._runner = runner
        self.wrapper = wrap(declaration.function, self._call, self._await)
        setattr(self.wrapper, ATTRIBUTE, self)

    def _call(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        runner = RUNNER.get() or self._runner()
        with _Call(self, runner, args, kwargs) as call:
            if ended := runner.block(call.begin()):
                return call.answer(ended)
            try:
                result = self.declaration.function(*args, **kwargs)
                _refuse_unfinished(self.declaration.name, result)
            except Exception as error:
                runner.block(call.run.free(error))
                raise
            runner.block(call.end(result))
            return result

    async def _await(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        runner = RUNNER.get() or self._runner()
        with _Call(self, runner, args, kwargs) as call:
            if ended := await runner.run(call.begin()):
                return call.answer(ended)
            try:
                result = await self.declaration.function(*args, **kwargs)
            except Exception as error:
                await asyncio.shield(runner.run(call.run.free(error)))
                raise
            await asyncio.shield(runner.run(call.end(result)))
            return result


class _Call:
    """Connects one call's arguments and result to its `Run`. The user's code runs here, on the caller's thread."""

    def __init__(self, protected: Protected, runner: Runner, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        bound = protected.signature.bind(*args, **kwargs)
        bound.apply_defaults()
        self._protected, self._declaration, self._runtime = protected, protected.declaration, runner.runtime
        self._others = dict(bound.arguments)
        self._message = self._others.pop(protected.parameter)
        self._is_http = isinstance(self._message, func.HttpRequest)
        outputs = {name for name, binding in protected.bindings.items() if str(binding["direction"]).upper() == "OUT"}
        self._outputs = {name: each for name, each in self._others.items() if name in outputs or _is_output(each)}
        self._key: DeduplicationKey | None = None
        self._event: ParkedEvent | None = None
        once = self._runtime.once(self._declaration, self._declaration.wait.total_seconds())
        self.run = Run(once, messages.delivery_of(self._message), self._park)

    def __enter__(self) -> "_Call":
        return self

    def __exit__(self, *_: object) -> None:
        self.run.abandon()

    def begin(self) -> Coroutine[Any, Any, Duplicate | Rejected | TransientFailure | None]:
        """Return the store's part of the work before the function. Its result is None if the function may run."""
        if unfinished := UNFINISHED.get():  # The invocation will fail, so its other items need not wait as well.
            raise unfinished[0]
        try:
            self._key = messages.key_of(self._declaration, self._message)
            fingerprint = messages.fingerprint_of(self._declaration, self._message)
        except Rejection as rejection:
            return _or_failure(self.run.reject(rejection, rejection.__cause__))
        return _or_failure(self.run.begin(self._key, fingerprint))

    def end(self, result: object) -> Coroutine[Any, Any, None]:
        """Return the store's part of the work after the function has returned."""
        values = {name: each.get() for name, each in self._outputs.items()}
        for response in (result, *values.values()) if self._is_http else ():
            if isinstance(response, func.HttpResponse) and response.status_code >= HTTPStatus.BAD_REQUEST:
                kind = ServerError if response.status_code >= HTTPStatus.INTERNAL_SERVER_ERROR else Refused
                return self.run.free(kind(f"The function responded with status {response.status_code}."))
        if self._declaration.outputs == "skip":
            values = {name: value for name, value in values.items() if isinstance(value, func.HttpResponse)}
            if "$return" in self._protected.bindings and not self._is_http:
                result = None
        text, problems = results.record(self._declaration.function, result, values)
        for problem in problems:
            self._warn(f"has finished, but a copy will not get {problem}")
        return self.run.finish(text)

    def answer(self, ended: Duplicate | Rejected | TransientFailure) -> Any:
        """Return what the caller gets in place of the function's result."""
        match ended:
            case Duplicate():
                return self._replay(ended.result)
            case Rejected() if self._is_http:
                detail = "The request has no usable id." if ended.reason is Reason.NO_STABLE_KEY else ""
                return self._respond(http_answers.rejected(ended.reason, detail))
            case Rejected():
                return None
        if self._is_http:
            problem = Problem.BUSY if isinstance(ended, Contended) else Problem.UNAVAILABLE
            return self._respond(http_answers.refused(problem))
        if (unfinished := UNFINISHED.get()) is not None:
            unfinished.append(ended)
        raise ended

    def _replay(self, text: object) -> Any:
        try:
            result, values = results.recorded(self._declaration.function, text)
        except (ValueError, LookupError, TypeError, NameError) as error:
            self._warn(
                f"has a recorded result that this code cannot read ({type(error).__name__}), so a copy gets None"
            )
            result, values = None, {}
        for name, value in values.items():
            if name in self._outputs and (
                self._declaration.outputs == "repeat" or isinstance(value, func.HttpResponse)
            ):
                self._outputs[name].set(value)
        bindings = self._protected.bindings
        if "$return" not in bindings and bindings.get(self._protected.parameter, {}).get("type") in _BROKER_TRIGGERS:
            return None  # The record is older than the removal of the binding, and the worker would refuse the value.
        return result

    def _respond(self, response: func.HttpResponse) -> func.HttpResponse | None:
        for name, output in self._outputs.items():
            if self._protected.bindings.get(name, {}).get("type") == "http":
                output.set(response)
                return None
        return response

    async def _park(self, rejected: Rejected) -> None:
        """An HTTP client gets an error and keeps its request. Only a stopped key needs an operator then."""
        if self._is_http and rejected.reason is not Reason.UNCERTAIN:
            return
        if self._event is None:
            others = {} if self._protected.bindings or self._is_http else self._others
            self._event = messages.parked_event(self._declaration.name, self._key, self._message, others, rejected)
        await self._runtime.park(self._event)

    def _warn(self, problem: str) -> None:
        key = self._key.digest if self._key else None
        _logger.warning("%s (key %s) %s.", self._declaration.name, key, problem)


async def _or_failure[R](call: Coroutine[Any, Any, R]) -> R | TransientFailure:
    try:
        return await call
    except TransientFailure as failure:
        return failure


def _is_output(value: object) -> bool:
    """The worker's class for output bindings does not derive from `func.Out`."""
    return isinstance(value, func.Out) or (type(value).__name__ == "Out" and hasattr(value, "set"))


def _refuse_unfinished(name: str, result: object) -> None:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(
            f"{name} returned a coroutine, so its work has not been done. Put @app.once directly on the `async def`."
        )
