"""Copies folders of the repository, in which other test processes write their caches at the same time."""

import shutil

_CACHES = ("__pycache__", ".*_cache", ".hypothesis")


def copy_sources(folder, target, *, without=()):
    """Copy a folder without its caches and the names that match the patterns in `without`, and return the copy."""
    return shutil.copytree(folder, target, ignore=shutil.ignore_patterns(*_CACHES, *without), dirs_exist_ok=True)
