"""Finds the consumers that are failing or stalled now, although they have not rejected anything yet.

`problems.py` is the entry point. It only reads what the brokers, the host, the store and telemetry already hold.
"""
