"""Finds a message by any of its ids, and puts what happened to it in order."""
