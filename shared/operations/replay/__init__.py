"""Replays messages from files. They keep their original ids, so those that were already processed are skipped.

The entry point is `replay.py`. `outbox_export.py` writes such a file from the messages that the app has sent to itself.
"""
