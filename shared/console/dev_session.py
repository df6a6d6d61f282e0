"""Receives what the `dev` command keeps for the console across reloads."""

import json
import os
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from .auth import Auth

_VARIABLE = "IDEMPOTENT_CONSUMERS_DEV_CONSOLE"


@dataclass(frozen=True, slots=True)
class DevSession:
    listener: socket.socket
    auth: Auth
    previews: Path
    """A folder that only the user can open."""

    @classmethod
    def inherited(cls) -> Self | None:
        """Return None unless `dev` has started this process."""
        if not (text := os.environ.pop(_VARIABLE, None)):
            return None
        given = json.loads(text)
        auth = Auth(given["token"], given["form_token"], given["session"], under_dev=True)
        return cls(socket.socket(fileno=given["socket"]), auth, Path(given["previews"]))
