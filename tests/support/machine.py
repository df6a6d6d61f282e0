"""Imitates another machine, through a PATH that has the system's tools but only a chosen Python, Node and conda."""

import os
import re
from pathlib import Path

_HIDDEN = re.compile(r"(python|pip)[\d.]*|node|nodejs|npm|npx|conda|micromamba|brew|apt-cache|zsh")


def write_script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)  # It may be a link to one of the system's tools.
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def link_system_tools(folder):
    tools = {tool.name: tool for place in os.defpath.split(os.pathsep) for tool in Path(place).iterdir()}
    for name, tool in tools.items():
        if not _HIDDEN.fullmatch(name):
            (folder / name).symlink_to(tool)
    return folder
