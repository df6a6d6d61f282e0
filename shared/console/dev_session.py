"""Receives what the `dev` command keeps for the console across reloads."""

import json
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from .auth import Auth

_VARIABLE = "IDEMPOTENT_CONSUMERS_DEV_CONSOLE"


@dataclass(frozen=True, slots=True)
class DevSession:
    auth: Auth
    previews: Path
    """A folder that only the user can open."""

    @classmethod
    def inherited(cls) -> Self | None:
        """Return None unless `dev` has started this process."""
        if not (text := os.environ.pop(_VARIABLE, None)):
            return None
        given = json.loads(text)
        auth = Auth(given["token"], given["form_token"], given["session"], f"/{given['root']}", dev_port=given["port"])
        return cls(auth, Path(given["previews"]))
