"""Lets a debugger stop the worker for any length of time without harm to its messages."""
