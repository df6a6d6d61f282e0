"""Signature checks for a webhook's `verify=`.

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
"""The test kit sets this clock. As a context variable, it also applies to a check inside an app's own `verify=`."""
_logger = logging.getLogger(__name__)


class Secret(Protocol):
    """A signing secret that is read when a request arrives, such as `app.setting("StripeSecret")`."""

    @property
    def value(self) -> str: ...


@dataclass(frozen=True, slots=True)
class GitHubSignature:
    """Checks `X-Hub-Signature-256`. It covers the body only, not `X-GitHub-Delivery` or the time."""

    secret: Secret | str = field(repr=False)

    def __call__(self, request: func.HttpRequest) -> bool:
        expected = "sha256=" + _signature(self.secret, request.get_body())
        return _equal(expected, request.headers.get("x-hub-signature-256", ""))


@dataclass(frozen=True, slots=True)
class StripeSignature:
    """Checks `Stripe-Signature`: a recent timestamp and any of its `v1` signatures, so that secrets can be rolled."""

    secret: Secret | str = field(repr=False)
    tolerance: timedelta = timedelta(minutes=5)
    """The allowed age of a signature; the default is that of Stripe's libraries. Stripe signs each retry again."""
    clock: Clock | None = None
    """By default the system clock, or virtual time in the test kit."""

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
    # Azure leaves an unresolved Key Vault reference in the setting as text, which an attacker could guess.
    if not key or key.startswith("@Microsoft.KeyVault("):
        raise TransientFailure("The signing secret is empty or an unresolved Key Vault reference. Check the setting.")
    return hmac.digest(key.encode(), payload, "sha256").hex()


def _equal(expected: str, given: str) -> bool:
    return given.isascii() and hmac.compare_digest(expected, given)
