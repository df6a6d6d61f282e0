"""Implements the `idempotent-consumers` CLI. Each command's module only parses arguments and prints results."""
