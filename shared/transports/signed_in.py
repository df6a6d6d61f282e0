"""Decides whether the headers that name a request's signed-in user can be believed.

App Service authentication sets these headers, and removes a client's own. Without it, the Functions host passes on
whatever the client has sent.
"""

from collections.abc import Iterable, Mapping

from ..idempotency.diagnostics.mistakes import warn_once

SIGN_IN = "WEBSITE_AUTH_ENABLED"
"""Azure sets this variable. On Flex Consumption, the host runs App Service authentication only if it is true."""
_USER_HEADERS = frozenset(f"x-ms-client-principal{suffix}" for suffix in ("", "-id", "-name", "-idp"))


def names_unproven_user(headers: Iterable[str], environment: Mapping[str, str]) -> bool:
    """Return whether a request must get 401, and log the cause once. `headers` are its names, in lower case."""
    if _USER_HEADERS.isdisjoint(headers) or environment.get(SIGN_IN, "").lower() in ("true", "1"):
        return False

    warn_once(
        "A request with an X-MS-CLIENT-PRINCIPAL header got 401, because App Service authentication is off, so any "
        "client can send one. Turn it on (docs/http.md#sign-in), or have your gateway name the user in another header."
    )
    return True
