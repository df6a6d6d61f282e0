"""What tells the blobs of one app from those of others in the same storage account (`ScriptHostIdProvider.cs`)."""

import socket
from pathlib import Path

from .app_settings import AppSettings

# Overrides the computed one ("AzureFunctionsWebHost__hostId" of the app settings reference).
SETTING = "azurefunctionswebhost__hostid"
# `ScriptConstants.MaximumHostIdLength`.
LONGEST = 32


def host_id(settings: AppSettings, app_dir: Path) -> str:
    """The setting when there is one, else machine and folder, as the real host does outside Azure."""
    configured = settings.find(SETTING)
    if configured:
        return configured
    machine = "".join(letter for letter in socket.gethostname() if letter.isalnum())
    return f"{machine}-{abs(_stable_hash(str(app_dir)))}"[:LONGEST].lower().rstrip("-")


def _stable_hash(text: str) -> int:
    """A sum over UTF-16 code units in .NET's 32-bit arithmetic (`Utility.GetStableHash`)."""
    result = 23
    units = text.encode("utf-16-le")
    for low, high in zip(units[::2], units[1::2], strict=True):
        result = (result * 31 + (low | high << 8)) & 0xFFFFFFFF
    return result - (1 << 32) if result >> 31 else result
