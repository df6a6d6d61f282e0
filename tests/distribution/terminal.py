"""Runs shell commands as a user would, with the installed CLI on the PATH."""

import json
import re
import signal
import subprocess
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from azure.cosmos import CosmosClient

TIMEOUT_SECONDS = 300


@dataclass
class Terminal:
    folder: Path
    environment: dict

    def run(self, line, exit_code=0):
        ran = subprocess.run(  # noqa: S602 - the commands come from this project's documentation
            line, shell=True, cwd=self.folder, env=self.environment, capture_output=True, text=True
        )
        assert ran.returncode == exit_code, f"{line}\n{ran.stdout}{ran.stderr}"
        return ran.stdout + ran.stderr

    @contextmanager
    def dev(self, *options):
        log = self.folder.parent / "dev.log"
        command = ["idempotent-consumers", "dev", "--free-ports", *options]
        with log.open("w") as output:
            process = subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=output, stderr=output)  # noqa: S603
        try:
            yield Dev(process, log)
            process.send_signal(signal.SIGINT)
            assert process.wait(TIMEOUT_SECONDS) == 0, log.read_text()
        finally:
            process.kill()
            process.wait()

    def document(self, id):
        settings = json.loads((self.folder / ".idempotent-consumers/settings.json").read_text())["Values"]
        with CosmosClient.from_connection_string(settings["CosmosConnection"]) as client:
            return client.get_database_client("shop").get_container_client("customers").read_item(id, "c1")


@dataclass
class Dev:
    process: subprocess.Popen
    log: Path
    position: int = 0

    def until(self, pattern):
        """Wait until new log output matches `pattern`, and return that output up to the end of the match."""
        deadline = time.monotonic() + TIMEOUT_SECONDS / 2
        while not (found := re.search(pattern, text := self.log.read_text()[self.position :])):
            assert self.process.poll() is None, text
            assert time.monotonic() < deadline, f"No {pattern!r} in:\n{text}"
            time.sleep(0.05)
        self.position += found.end()
        return text[: found.end()]
