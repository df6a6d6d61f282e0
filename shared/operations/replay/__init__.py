"""Replays messages from files. They keep their original ids, so those that were already processed are skipped.

The entry point is `replay.py`.
"""
