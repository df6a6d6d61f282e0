"""Builds HTTP requests as the Python worker passes them to a function, and reads problem responses."""

import json
from typing import Any

import azure.functions as func

from tests import examples

KEY = "8e03978e-40d5-43e8-bc93-6894a57f9324"


def form(**changes: Any) -> bytes:
    """An order as a client sends it."""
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
    """By default, a POST of an order with an idempotency key."""
    return func.HttpRequest(
        method,
        f"https://shop.example{path}",
        headers={"Idempotency-Key": KEY} if headers is None else headers,
        route_params=route_params,
        body=form() if body is None else body,
    )


def problem_in(response: func.HttpResponse) -> tuple[int, str]:
    """The status and the short type name of a problem response."""
    assert response.mimetype == "application/problem+json"
    problem = json.loads(response.get_body())
    assert problem["status"] == response.status_code
    return response.status_code, problem["type"].rpartition(":")[2]
