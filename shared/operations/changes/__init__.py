"""Previews and applies an operator's changes. The command line and the console only render them.

`driver` has the two steps, and the rule that a confirmation changes only what its preview showed. Each other module
defines the changes to one kind of item, with typed arguments.
"""
