"""Aliases of released commands."""
