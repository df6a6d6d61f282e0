"""Responds to the requests with which senders validate a webhook before they send events to it.

Sources: CloudEvents 1.0.2, "HTTP 1.1 Web Hooks"; Microsoft Learn, "Endpoint validation with Event Grid event schema"
and "Receive change notifications through webhooks".
"""

from collections.abc import Collection, Mapping

import azure.functions as func

from .event_formats import event_grid
from .http_answers import Answer, Problem, ProblemError, granted, header_value


def cloud_events_handshake(allowed_origins: Collection[str], headers: Mapping[str, str]) -> func.HttpResponse:
    """Respond to the CloudEvents validation handshake, without setting a rate limit.

    An origin that is not allowed gets a response without `WebHook-Allowed-Origin`, which denies the subscription.
    """
    origin = headers.get("webhook-request-origin")
    if origin is None or origin.casefold() not in {allowed.casefold() for allowed in allowed_origins}:
        return func.HttpResponse(status_code=200, headers={"Allow": "POST"})

    consent = {"Allow": "POST", "WebHook-Allowed-Origin": header_value(origin), "WebHook-Allowed-Rate": "*"}
    return func.HttpResponse(status_code=200, headers=consent)


def event_grid_handshake(allowed_origins: Collection[str], body: bytes) -> func.HttpResponse:
    """Respond to Event Grid's subscription validation event.

    The event names no origin, so it is accepted if any of `allowed_origins` starts with `eventgrid.`.
    """
    if not any(origin.casefold().startswith("eventgrid.") for origin in allowed_origins):
        raise ProblemError(Problem.ORIGIN_NOT_ALLOWED)
    return granted(Answer(200, {"validationResponse": event_grid.validation_code(body)}))


def graph_handshake(request: func.HttpRequest) -> func.HttpResponse | None:
    """Echo Microsoft Graph's `validationToken`. Pass this function as a webhook's `handshake=`."""
    token = request.params.get("validationToken")
    return None if token is None else echo(token)


def echo(text: str) -> func.HttpResponse:
    return func.HttpResponse(text.encode(errors="replace"), headers={"Content-Type": "text/plain; charset=utf-8"})
