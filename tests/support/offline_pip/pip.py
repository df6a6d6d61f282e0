"""Imitates `python -m pip install --target=FOLDER --requirement=FILE` by linking distributions that are installed.

A test puts this folder on PYTHONPATH, so that `topology --predeploy` downloads nothing.
"""

import sys
from importlib import import_module
from pathlib import Path

from packaging.requirements import Requirement


def main():
    assert sys.argv[1] == "install", sys.argv
    options = dict(word.split("=", 1) for word in sys.argv if "=" in word)
    text = Path(options["--requirement"]).read_text()
    lines = [line.partition("#")[0].strip() for line in text.splitlines()]
    listed = [Requirement(line) for line in lines if line and not line.startswith("-c ")]
    wanted = [requirement for requirement in listed if not requirement.marker or requirement.marker.evaluate()]

    sys.path.insert(0, str(Path(__file__).parents[3]))
    package = import_module("tests.infra.package")
    package.link_libraries(Path(options["--target"]), package.installed_for(wanted))


if __name__ == "__main__":
    main()
