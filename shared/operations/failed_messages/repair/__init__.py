"""Selects failed messages, and resubmits or discards them."""
