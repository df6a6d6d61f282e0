"""Changes the time zone of the test's process."""

import os
import time
from contextlib import contextmanager
from unittest.mock import patch

# These are in the POSIX form, which needs no time zone database, and counts hours to the west.
INDIA = "IST-5:30"
CALIFORNIA = "PST8"


@contextmanager
def in_time_zone(zone):
    try:
        with patch.dict(os.environ, TZ=zone):
            time.tzset()
            yield
    finally:
        time.tzset()
