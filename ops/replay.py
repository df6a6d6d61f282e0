"""Alias of `idempotent-consumers replay`."""

import sys

from shared.cli.main import main

if __name__ == "__main__":
    sys.exit(main(["replay", *sys.argv[1:]], program="python -m ops", abbreviations=True))
