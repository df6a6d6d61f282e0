"""Finds mistakes in an app's declarations and message types. Each error says how to correct it."""
