"""Provides a temporary project folder with the deployment scripts, a fake azd and a fake Resource Manager."""

import json
import shutil
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib import import_module

import pytest

from .tree import INFRA, ROOT

AZD = """#!/bin/sh
case "$1 $2" in
  "env get-value") cat "variables/$3" && echo ;;
  "env set") printf %s "$4" > "variables/$3" ;;
  "auth token") echo '{"token": "fake"}' ;;
  *) exit 2 ;;
esac
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Create a project and make it the working directory. Its fake azd stores variables as files in `variables/`."""
    folder = tmp_path / "my project"
    shutil.copytree(INFRA / "hooks", folder / "infra/hooks")
    shutil.copy(ROOT / ".python-version", folder)
    (folder / "topology.json").write_text("{}")
    (folder / "variables").mkdir()
    (folder / "bin").mkdir()
    (folder / "bin/azd").write_text(AZD)
    (folder / "bin/azd").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder / "bin"), prepend=":")
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(INFRA / "hooks")
    return folder


@pytest.fixture
def resource_manager(project, monkeypatch):
    """Run a fake Resource Manager, and yield a dict in which the test sets its responses.

    Each key is a URL path, and each value is a status code or a resource's properties. Other paths return 404.
    """
    responses = {}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            found = responses.get(self.path.partition("?")[0], 404)
            self.send_response(found if isinstance(found, int) else 200)
            self.end_headers()
            self.wfile.write(json.dumps({"properties": found}).encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        monkeypatch.setattr(import_module("azd"), "RESOURCE_MANAGER", f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield responses
        server.shutdown()
