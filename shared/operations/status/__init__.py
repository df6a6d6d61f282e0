"""Finds everything that needs attention, including consumers that are failing or stalled but have rejected nothing."""
