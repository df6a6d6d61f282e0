"""Lists and resolves work that waits for an operator: external calls, sessions, unsent messages and `once` keys."""
