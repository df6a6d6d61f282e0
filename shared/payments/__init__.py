"""Keeps imports from `shared.payments` working for code that was written against an earlier release."""
