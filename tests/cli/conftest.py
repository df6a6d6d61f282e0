"""Provides the `cli` fixture, which runs `idempotent-consumers` commands in an empty folder."""

import json
import sys

import pytest

from shared.cli.main import main


@pytest.fixture
def requirements_check(monkeypatch):
    """Skip the installation by `topology --predeploy`, which takes seconds. test_requirements.py overrides this."""
    monkeypatch.setattr("shared.operations.project.readiness.requirement_problems", lambda folder: [])


@pytest.fixture
def cli(tmp_path, monkeypatch, capsys, requirements_check):
    """Provide a function that runs a command and returns its exit code and JSON output.

    Each call imports the app again, as a new process would.
    """
    monkeypatch.chdir(tmp_path)

    def run(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr(sys, "path", sys.path.copy())
            patch.setattr(sys, "dont_write_bytecode", True)
            patch.delitem(sys.modules, "function_app", raising=False)
            try:
                return main([*arguments, "--json"]), json.loads(capsys.readouterr().out)
            finally:
                sys.modules.pop("function_app", None)

    return run
