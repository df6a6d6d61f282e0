"""Runs `dev` in a child process, and the commands that work with it in the test's process."""

import json
import os
import re
import signal
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .terminal import run_in

ROOT = Path(__file__).parents[2]
CLI = (sys.executable, "-m", "shared.cli")
TIMEOUT_SECONDS = 150


def start(folder, *arguments, cli=CLI, environment=None, **streams):
    """Start a command in `folder`. By default it uses the code of this checkout."""
    environment = environment or os.environ | {"PYTHONPATH": str(ROOT)}
    return subprocess.Popen([*cli, *arguments], cwd=folder, env=environment, text=True, **streams)  # noqa: S603


def run(folder, *arguments, body=None):
    """Run a command with `--json` and with `body` as its input, and return its result."""
    result = run_in(folder, *arguments, "--json", stdin=json.dumps(body)).json
    assert "error" not in result, result
    return result


def sign_in(link):
    """Follow the link that `dev` prints for its console. Return a browser, and the address of its overview."""
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    with browser.open(link, timeout=TIMEOUT_SECONDS) as signed_in:
        return browser, urllib.parse.urljoin(link, signed_in.headers["Refresh"].partition("url=")[2])


@dataclass
class Dev:
    process: subprocess.Popen
    log: Path
    position: int = 0

    def until(self, pattern):
        """Wait until new log output matches `pattern`, and return that output up to the end of the match."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (found := re.search(pattern, text := self.log.read_text()[self.position :])):
            assert self.process.poll() is None, text
            assert time.monotonic() < deadline, f"No {pattern!r} in:\n{text}"
            time.sleep(0.05)
        self.position += found.end()
        return text[: found.end()]

    def skip_output(self):
        """Make `until` ignore what has been printed so far."""
        self.position = len(self.log.read_text())


@contextmanager
def running_dev(folder, *options, log=None, cli=CLI, environment=None):
    """Start `dev` on free ports without waiting until it is ready. Afterwards, stop it as Ctrl-C does."""
    log = log or folder / "dev.log"
    with log.open("w") as output:
        arguments = ("dev", "--free-ports", *options)
        process = start(folder, *arguments, cli=cli, environment=environment, stdout=output, stderr=output)
    try:
        yield Dev(process, log)
    finally:
        process.send_signal(signal.SIGINT)
        try:
            process.wait(TIMEOUT_SECONDS)
        finally:
            process.kill()
            process.wait()
