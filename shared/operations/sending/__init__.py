"""Sends test messages for the `send` command."""
