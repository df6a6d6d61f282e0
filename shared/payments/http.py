"""Alias of a released import path."""

from ..retail.payment_client import HttpPayments

__all__ = ["HttpPayments"]
