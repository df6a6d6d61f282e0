"""Implements `verify`: it runs schedules of races and faults, checks each result, and reports the shortest failure."""
