"""Supplies the sample app's `deployment` entries when topology.json was written by version 0.1 of this library.

Such a file lacks these entries, because version 0.1 hard-coded their values in its deployment templates.
"""

from pathlib import Path
from typing import Any

from ...app.declarations import Declarations, Trigger

_PAYMENTS = {"variable": "PAYMENTS_URL", "default": "https://payments.invalid", "requiredBy": ["charge_payment"]}
_CUSTOMER = {
    "customerId": "{id}",
    "name": "Smoke test",
    "email": "smoke-test@example.invalid",
    "registeredAt": "2026-01-01T00:00:00Z",
}
SAMPLE_ENTRIES = {"appSettings": {"PaymentsUrl": _PAYMENTS}, "smokeTest": {"queue": "customers", "body": _CUSTOMER}}
_SAMPLE = Path(__file__).parents[2] / "retail"


def sample_entries(declarations: Declarations) -> dict[str, Any]:
    """Return the sample's app setting and smoke test entries. Omit an entry if the app lacks the consumer it is for."""
    functions = {each.function_name: (each.trigger, each.source) for each in declarations.consumers.values()}
    applies = {
        "appSettings": "charge_payment" in functions and "PaymentsUrl" in declarations.settings,
        "smokeTest": functions.get("register_customer") == (Trigger.QUEUE, "customers"),
    }
    return {key: value for key, value in SAMPLE_ENTRIES.items() if applies[key] and _SAMPLE.is_dir()}
