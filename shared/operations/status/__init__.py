"""Finds everything that needs attention. `report.py` lists it, and `problems.py` finds failing or stalled consumers."""
