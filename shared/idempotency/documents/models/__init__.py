"""Finds out what a stored document means to a pydantic model or a dataclass, for `undeclared_fields.py`.

The core does not import pydantic, so these modules recognise its classes by their attributes.
"""
