"""Chooses the environment that a command acts on, and connects to its services."""
