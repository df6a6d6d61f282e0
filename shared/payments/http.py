"""Re-exports `HttpPayments` from its former location, so that code written for an earlier release still runs."""

from ..retail.payment_client import HttpPayments

__all__ = ["HttpPayments"]
