"""Admits only the browser that opened the printed link, and only forms from its own pages."""

import secrets
from dataclasses import dataclass, field

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler

_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "Cache-Control": "no-store",
    "Referrer-Policy": "same-origin",  # with none at all, a browser hides the origin of its forms, too
    "X-Content-Type-Options": "nosniff",
    "Cross-Origin-Resource-Policy": "same-origin",
}


def _secret() -> str:
    return secrets.token_urlsafe(32)


@dataclass(slots=True)
class Auth:
    """One run's. Other programs on this machine reach the port, and so does every page in the browser: neither knows
    these words."""

    token: str | None = field(default_factory=_secret, repr=False)
    """In the printed address; good once."""
    form_token: str = field(default_factory=_secret, repr=False)
    """In every form."""
    _session: str = field(default_factory=_secret, repr=False)
    """In the cookie."""

    @web.middleware
    async def guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """A middleware that turns away whatever is not meant for this page, or does not come from it."""
        try:
            response = await self._let_in(request, handler)
        except web.HTTPException as refusal:
            refusal.headers.update(_HEADERS)
            raise
        response.headers.update(_HEADERS)
        return response

    async def _let_in(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        port = request.transport.get_extra_info("sockname")[1] if request.transport else 0
        if request.host not in (f"127.0.0.1:{port}", f"localhost:{port}"):  # a name that somebody else points here
            raise web.HTTPForbidden(text="Invalid Host header. Open the console at 127.0.0.1.")
        cookie = f"console-{port}"  # browsers send a cookie to all ports
        if self.token and _same(request.query.get("token"), self.token):
            self.token = None
            # Not a redirection: one that began on another site would come without the cookie.
            entered = web.Response(text="Signed in.", headers={"Refresh": "0; url=/"})
            entered.set_cookie(cookie, self._session, httponly=True, samesite="Strict")
            return entered
        if not _same(request.cookies.get(cookie), self._session):
            raise web.HTTPForbidden(
                text="Open the link that `idempotent-consumers console` printed. It works once: for another browser,"
                " start it again."
            )
        if request.method not in (hdrs.METH_GET, hdrs.METH_HEAD):
            if request.headers.get(hdrs.ORIGIN) != f"http://{request.host}":
                raise web.HTTPForbidden(text="Cross-origin request refused.")
            if not _same(str((await request.post()).get("token", "")), self.form_token):
                raise web.HTTPForbidden(text="This form is from an earlier run. Go back and load the page again.")
        return await handler(request)


def _same(given: str | None, expected: str) -> bool:
    return given is not None and secrets.compare_digest(given.encode(errors="replace"), expected.encode())
