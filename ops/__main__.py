"""Alias of `idempotent-consumers`."""

import sys

from shared.cli.main import main

if __name__ == "__main__":
    sys.exit(main(program="python -m ops", abbreviations=True))
