"""Runs shell commands as a user would, with the installed CLI on the PATH."""

import json
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from azure.cosmos import CosmosClient

from tests.support.dev import running_dev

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
        with running_dev(
            self.folder, *options, log=log, cli=["idempotent-consumers"], environment=self.environment
        ) as dev:
            yield dev
        assert dev.process.returncode == 0, log.read_text()

    def document(self, id):
        settings = json.loads((self.folder / ".idempotent-consumers/settings.json").read_text())["Values"]
        with CosmosClient.from_connection_string(settings["CosmosConnection"]) as client:
            return client.get_database_client("shop").get_container_client("customers").read_item(id, "c1")
