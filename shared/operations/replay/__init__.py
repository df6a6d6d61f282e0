"""Recorded messages, handed to a consumer under their own identity: what is missing is done, the rest are duplicates.

READ `replay.py` FIRST. `idempotent-consumers replay --help` says how it is called.
"""
