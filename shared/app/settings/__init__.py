"""Reads and validates the app settings that name connections and entities."""
