"""Finds mistakes in an app's declarations and message types. Each error or warning says how to correct it."""
