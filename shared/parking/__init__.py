"""Keeps rejected messages in Table storage, where no broker has a dead-letter queue for them.

`table` parks a message, `reading` finds it, and `purge` deletes old content. They share `rows` and `storage_account`.
"""
