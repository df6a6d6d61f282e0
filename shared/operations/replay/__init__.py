"""Processes recorded messages under their original identity. Start with `replay.py`."""
