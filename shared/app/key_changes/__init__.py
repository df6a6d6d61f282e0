"""Notices an edit that changes a key. Commands and the test kit use this package, but a running app never does."""
