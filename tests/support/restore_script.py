"""Runs docs/examples/restore.sh with fakes of the programs that it calls."""

import shlex
from pathlib import Path

from .recipes import Shell

SCRIPT = Path(__file__).parents[2] / "docs/examples/restore.sh"


def restore_command(arguments):
    return f"sh {shlex.quote(str(SCRIPT))} {arguments}"


def keys_query(folder, outcome="processed"):
    """Return the query that the script sends to Application Insights for the function `send-invoice`."""
    arguments = f"find-keys shop insights send-invoice {outcome} 2027-01-09T08:00:00Z 2027-01-09T11:00:00Z"
    _, query = Shell(folder).paste(restore_command(arguments)).calls
    return query.partition("--analytics-query ")[2].rpartition(" --query ")[0]
