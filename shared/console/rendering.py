"""How pages are written, and what is said when one cannot be."""

from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler
from jinja2 import Environment, PackageLoader, StrictUndefined

from ..operations.errors import InvalidRequest, ServiceUnavailable
from ..operations.target import Target
from ..operations.text import age, moment, tally
from .auth import Auth

type CommandLine = Callable[[Sequence[str]], str]
"""Formats arguments as a command to paste into a shell."""


class Renderer:
    """Writes pages. Whatever stands in messages is escaped."""

    def __init__(self, auth: Auth, target: Target, command_line: CommandLine) -> None:
        self._templates = Environment(
            loader=PackageLoader(__package__), autoescape=True, undefined=StrictUndefined, trim_blocks=True
        )
        self._templates.globals.update(form_token=auth.form_token, target=str(target))
        self._templates.filters.update(moment=moment, age=age, command_line=command_line, tally=tally, rate=_rate)

    def page(
        self, request: web.Request, template: str, values: Mapping[str, Any], status: HTTPStatus = HTTPStatus.OK
    ) -> web.Response:
        """A page from its template. `values`: what the template names."""
        text = self._templates.get_template(template).render(values, here=request.path)
        return web.Response(text=text, content_type="text/html", status=status)

    @web.middleware
    async def explained(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """A middleware that says in a sentence why something was not done, as the command line does."""
        try:
            return await handler(request)
        except InvalidRequest as error:
            return self.page(request, "refused.html", {"why": str(error)}, HTTPStatus.CONFLICT)
        except ServiceUnavailable as failure:
            why = f"{failure} It is safe to try again."
            return self.page(request, "refused.html", {"why": why}, HTTPStatus.SERVICE_UNAVAILABLE)


def _rate(a_minute: float | None) -> str:
    """With a decimal where it is small."""
    if a_minute is None:
        return "not counted"
    return f"{a_minute:,.{1 if 0 < a_minute < 10 else 0}f}"
