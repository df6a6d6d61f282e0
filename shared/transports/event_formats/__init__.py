"""Reads CloudEvents and Event Grid events from a body, whichever trigger has delivered it."""
