"""Runs docs/examples/checkout.py while customers tap, change cards and send late copies, and things go wrong.

Calls time out, responses get lost, workers crash, and deployments can switch to and from an earlier release. Only the
provider's record and the customer's answers decide whether the library was right.
"""
