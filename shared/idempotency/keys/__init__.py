"""Identifies a delivery by its deduplication key, which all copies share, and by a fingerprint of its content."""
