"""Tests, checks and runs the app of several modules that docs/consumers.md shows, in a new project."""

from pathlib import Path

import certifi

from tests.docs.pages import files_of

from .reader import Reader
from .transcript import Command, Save, steps_of


def test_an_app_with_blueprints_settings_and_a_shared_client_runs_under_dev(environment, tmp_path):
    create = [Command("idempotent-consumers init sales", "...", 0), Command("cd sales", "", 0)]
    modules = [Save(f"{name}.py", source, append=False) for name, source in files_of("consumers.md").items()]
    run = steps_of(Path(__file__).with_name("service.txt").read_text())
    # httpx loads certificates even for HTTP, and refuses the tests' empty bundle.
    with_certificates = environment | {"SSL_CERT_FILE": certifi.where()}

    with Reader(tmp_path, with_certificates, create + modules + run, wait=90) as reader:
        assert next(reader.differences(), None) is None
