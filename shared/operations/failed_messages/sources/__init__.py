"""Reads, locks and removes failed messages where they are kept: dead letters and parked events."""
