"""The `idempotent-consumers` command: one module for each command, with parsing and output only."""
