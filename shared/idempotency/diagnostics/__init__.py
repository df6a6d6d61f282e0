"""Describes failures and likely mistakes, and names the lines of the app at which they arise."""
