"""Collects the library's warnings, including those that it logs only once in each process."""

import logging
from contextlib import contextmanager
from unittest.mock import patch

from shared.idempotency.diagnostics.mistakes import warn_once

"""A phrase from each warning about a handler that loses or repeats work."""


@contextmanager
def logged_warnings():
    """Yield a list that receives the text of each warning, as in a new process."""
    texts = []
    handler = logging.Handler(logging.WARNING)
    handler.emit = lambda record: texts.append(record.getMessage())

    warn_once.cache_clear()
    with patch.multiple(logging.getLogger("idempotency"), handlers=[handler], propagate=False):
        yield texts
