"""Runs the CLI when this package is started with `python -m`."""

import sys

from .main import main

sys.exit(main())
