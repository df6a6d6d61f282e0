"""Replays messages from files under their original ids, so that duplicates are skipped. Start with `replay.py`."""
