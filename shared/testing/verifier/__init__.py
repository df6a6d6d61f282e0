"""Implements `verify`, which runs schedules of races and faults and checks each result. Start at `verification.py`."""
