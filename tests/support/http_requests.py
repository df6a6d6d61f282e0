"""Builds HTTP requests as the Python worker passes them to a function, and reads `problem+json` error responses."""

import json
from typing import Any

import azure.functions as func

from tests.support import examples

KEY = "8e03978e-40d5-43e8-bc93-6894a57f9324"


def form(**changes: Any) -> bytes:
    """Return the body of an order request. It omits `orderId` and `placedAt`, which the server assigns."""
    members = examples.place_order_members(**changes)
    return json.dumps({name: members[name] for name in members if name not in ("orderId", "placedAt")}).encode()


def request(
    body: bytes | None = None,
    *,
    method: str = "POST",
    path: str = "/api/orders",
    headers: dict[str, str] | None = None,
    **route_params: str,
) -> func.HttpRequest:
    """Build an HTTP request. The default is a POST of an order with an `Idempotency-Key` header."""
    return func.HttpRequest(
        method,
        f"https://shop.example{path}",
        headers={"Idempotency-Key": KEY} if headers is None else headers,
        route_params=route_params,
        body=form() if body is None else body,
    )


def upload(photo: bytes, boundary: str, **route_params: str) -> func.HttpRequest:
    """Build a multipart request with one file. Clients choose a new boundary for each try."""
    part = b'Content-Disposition: form-data; name="photo"; filename="a.jpg"\r\n\r\n' + photo
    body = b"--%b\r\n%b\r\n--%b--\r\n" % (boundary.encode(), part, boundary.encode())
    headers = {"Idempotency-Key": KEY, "Content-Type": f"multipart/form-data; boundary={boundary}"}
    return func.HttpRequest("POST", "/", headers=headers, route_params=route_params, body=body)


def problem_in(response: func.HttpResponse) -> tuple[int, str]:
    """Return the status code of a `problem+json` error response, and the last part of its `type`."""
    assert response.mimetype == "application/problem+json"
    problem = json.loads(response.get_body())
    assert problem["status"] == response.status_code
    return response.status_code, problem["type"].rpartition(":")[2]
