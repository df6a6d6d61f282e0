"""Checks the signatures of GitHub and Stripe webhook requests. Pass a check as a webhook's `verify=` argument.

Sources: GitHub Docs, "Validating webhook deliveries"; Stripe Docs, "Verify webhook signatures manually".
"""

import hmac
import logging
import re
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Protocol

import azure.functions as func

from ..idempotency import Clock, SystemClock, TransientFailure

SIGNATURE_CLOCK: ContextVar[Clock] = ContextVar("signature_clock")
"""The clock against which signature timestamps are checked in tests. The testing tools `Harness` and `verify` set it.

An app may call a signature check from inside its own function, where those tools cannot replace the check's `clock`.
A context variable reaches that check too.
"""
_logger = logging.getLogger(__name__)


class Secret(Protocol):
    """A signing secret that is read when a request arrives, such as `app.setting("StripeSecret")`."""

    @property
    def value(self) -> str: ...


@dataclass(frozen=True, slots=True)
class GitHubSignature:
    """Checks the `X-Hub-Signature-256` header. GitHub signs only the body, not `X-GitHub-Delivery` or a timestamp."""

    secret: Secret | str = field(repr=False)

    def __call__(self, request: func.HttpRequest) -> bool:
        expected = "sha256=" + _signature(self.secret, request.get_body())
        return _equal(expected, request.headers.get("x-hub-signature-256", ""))


@dataclass(frozen=True, slots=True)
class StripeSignature:
    """Checks that the `Stripe-Signature` header has a recent timestamp and a valid `v1` signature.

    One valid signature is enough, because Stripe sends several while a secret is being rotated.
    """

    secret: Secret | str = field(repr=False)
    tolerance: timedelta = timedelta(minutes=5)
    """The maximum age of a signature. The default matches Stripe's libraries.

    Late retries are still accepted, because Stripe signs each retry with a new timestamp.
    """
    clock: Clock | None = None
    """The clock for checking a signature's age. It defaults to the system clock, or to virtual time in tests."""

    def __call__(self, request: func.HttpRequest) -> bool:
        items = [item.strip().partition("=") for item in request.headers.get("stripe-signature", "").split(",")]
        timestamp = next((value for name, _, value in items if name == "t"), "")
        if not re.fullmatch(r"[0-9]{1,12}", timestamp):
            return False
        expected = _signature(self.secret, f"{timestamp}.".encode() + request.get_body())
        if not any(_equal(expected, value) for name, _, value in items if name == "v1"):
            return False
        clock = self.clock or SIGNATURE_CLOCK.get(SystemClock())
        age, tolerance = clock.now().timestamp() - int(timestamp), self.tolerance.total_seconds()
        if abs(age) > tolerance:
            _logger.warning(
                "The Stripe signature matches, but its timestamp %s: it is off by %d s, and the tolerance is %d s. "
                "The request is a replay, or a clock is wrong. In a test, sign with harness.now.",
                "has expired" if age > 0 else "is in the future",
                abs(age),
                tolerance,
            )
            return False
        return True


def _signature(secret: Secret | str, payload: bytes) -> str:
    key = secret if isinstance(secret, str) else secret.value
    # If Azure cannot resolve a Key Vault reference, the setting holds the reference text. Never use that as the secret,
    # because an attacker could guess it.
    if not key or key.startswith("@Microsoft.KeyVault("):
        raise TransientFailure("The signing secret is empty or an unresolved Key Vault reference. Check the setting.")
    return hmac.digest(key.encode(), payload, "sha256").hex()


def _equal(expected: str, given: str) -> bool:
    return given.isascii() and hmac.compare_digest(expected, given)
