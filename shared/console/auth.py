"""Authenticates console requests.

Only the browser that opened the sign-in link has access, and forms are accepted only from the console's own pages.
"""

import secrets
from dataclasses import dataclass, field

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler

_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "Cache-Control": "no-store",
    "Connection": "close",  # an idle connection would delay a reload under `dev`
    "Referrer-Policy": "same-origin",  # with no-referrer, browsers send `Origin: null` with forms
    "X-Content-Type-Options": "nosniff",
    "Cross-Origin-Resource-Policy": "same-origin",
}
_COOKIE = "console"
_OPEN_LINK = (
    "The console's link works once, and leads to a secret address. If this browser has used the link, return to the "
    "console's tab, or open one of its pages from the browser's history. Otherwise open the link that the console "
    "printed. If it has been used, stop the console and start it again."
)
_OPEN_DEV_LINK = "Open the console link that idempotent-consumers dev printed. It works until dev stops."


def _secret() -> str:
    return secrets.token_urlsafe(32)


@dataclass(slots=True)
class Auth:
    """The secrets of one console process.

    Other programs on this machine, and any web page in the browser, can reach the port, but do not know these
    secrets.
    """

    token: str | None = field(default_factory=_secret, repr=False)
    """The sign-in token in the printed URL. It works once, except under `dev`."""
    form_token: str = field(default_factory=_secret, repr=False)
    """The CSRF token in every form."""
    _session: str = field(default_factory=_secret, repr=False)
    """The value of the session cookie."""
    root: str = field(default_factory=lambda: f"/{secrets.token_urlsafe(16)}", repr=False)
    """The secret path below which all pages are served.

    A browser sends a cookie to every port of its host. Only the cookie's path keeps it from other local servers.
    """
    dev_port: int | None = None
    """The port from which a `dev` command forwards requests. Its link works until it stops, as it prints no other."""

    @web.middleware
    async def guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Middleware that rejects unauthenticated requests."""
        own_port = request.transport.get_extra_info("sockname")[1] if request.transport else 0
        port = self.dev_port or own_port
        if request.host not in (f"127.0.0.1:{port}", f"localhost:{port}"):  # prevents DNS rebinding
            raise web.HTTPForbidden(text="Invalid Host header. Open the console at 127.0.0.1.")
        if self.token and _same(request.query.get("token"), self.token):
            if not self.dev_port:
                self.token = None
            # Use a refresh, not a redirect: a redirect that started on another site would omit the SameSite cookie.
            signed_in = web.Response(text="Signed in.", headers={"Refresh": f"0; url={self.root}/"})
            signed_in.set_cookie(_COOKIE, self._session, path=f"{self.root}/", httponly=True, samesite="Strict")
            return signed_in
        is_below_root = _same(request.path[: len(self.root) + 1], f"{self.root}/")
        if not (is_below_root and _same(request.cookies.get(_COOKIE), self._session)):
            raise web.HTTPForbidden(text=_OPEN_DEV_LINK if self.dev_port else _OPEN_LINK)
        return await handler(request)

    @web.middleware
    async def guard_forms(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Middleware that rejects a form from any other page than this console's. Reading the form can fail."""
        if request.method not in (hdrs.METH_GET, hdrs.METH_HEAD):
            if request.headers.get(hdrs.ORIGIN) != f"http://{request.host}":
                raise web.HTTPForbidden(text="Cross-origin request refused.")
            if not _same(str((await request.post()).get("token", "")), self.form_token):
                raise web.HTTPForbidden(text="This form is from an earlier run. Go back and load the page again.")
        return await handler(request)


async def add_security_headers(_: web.Request, response: web.StreamResponse) -> None:
    response.headers.update(_HEADERS)


def _same(given: str | None, expected: str) -> bool:
    return given is not None and secrets.compare_digest(given.encode(errors="replace"), expected.encode())
