"""Implements the core's `Store` in `cosmos`, `table` and `memory`.

The modules named after a store are its parts. Below them, `items`, `values` and `errors` have what the stores share.
"""
