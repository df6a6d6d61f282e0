"""`python -m` entry point of the command."""

import sys

from .main import main

sys.exit(main())
