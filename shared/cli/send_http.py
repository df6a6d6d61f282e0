"""Builds the `curl` commands that `send` suggests when it is given the name of an HTTP function."""

from collections.abc import Sequence

from ..app import Declarations
from ..app.declarations import Trigger
from ..app.host_settings import read_host_settings
from ..operations.app_health import address_of, url_of
from ..operations.text import shell_words
from .dev_functions import plain_bindings
from .invocation import Invocation

_KEY = ("-H", "Idempotency-Key: KEY")
_BODY = ("-H", "Content-Type: application/json", "--data-binary", "@FILE")


def requests_of(invocation: Invocation, app: object, declarations: Declarations) -> dict[str, str]:
    """Return a command for each HTTP function, by its name, its consumer's name and its route."""
    target = invocation.target
    base = address_of(target) or "APP_URL"
    host = read_host_settings(target.settings, invocation.folder) or {}

    def curl(route: str, methods: Sequence[str], *options: str) -> str:
        method = methods[0].upper() if methods else "POST"
        url = url_of(base, host, route)
        return shell_words(["curl", "-X", method, url, *options, *(() if method == "GET" else _BODY)])

    requests: dict[str, str] = {}
    for function, bindings in plain_bindings(app).items():
        for each in bindings:
            if each["type"] == "httpTrigger":
                route = each.get("route") or function
                requests |= dict.fromkeys((function, route), curl(route, each.get("methods") or ()))
    for consumer in declarations.consumers.values():
        if consumer.methods:
            command = curl(consumer.source, consumer.methods, *(_KEY if consumer.trigger is Trigger.HTTP else ()))
            requests |= dict.fromkeys((consumer.function_name, consumer.name, consumer.source), command)
    return requests
