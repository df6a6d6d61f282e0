"""Runs synchronous (`def`) handlers in threads, so that they do not block the event loop."""
