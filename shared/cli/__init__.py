"""Implements the `idempotent-consumers` CLI. Each command's module only parses arguments and prints results.

`main` and `group` find a command's module by the command's name. Those modules use `subcommands`, which has their
larger parts, and all of them use `terminal`.
"""
