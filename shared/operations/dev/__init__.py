"""Reads what a running `dev` command has created and recorded."""
