"""Sets up a copy of the project with real downloads, and checks out projects as Git for Windows does."""

import os
import sys
from pathlib import Path

import pytest

from tests.distribution.conftest import ROOT, copy_checkout, run
from tests.support.machine import write_script
from tests.support.proxy import refusing_proxy
from tests.support.terminal import run_in


@pytest.fixture
def apples_python(tmp_path, ca_bundle):
    """Download Python 3.9, which is the version in Apple's developer tools."""
    link = tmp_path / "apple/python"
    environment = os.environ | {"PYTHON": sys.executable, "SSL_CERT_FILE": ca_bundle}
    run("sh", ROOT / "local/toolchain/download.sh", "python=3.9", link, env=environment)
    return link / "bin/python"


@pytest.mark.timeout(1800)
def test_make_run_gets_python_and_node_and_then_works_behind_a_proxy(tmp_path, system_tools, ca_bundle, apples_python):
    home = tmp_path / "my home"
    clone = copy_checkout(home / "shop")
    write_script(home / "bin/python3", f'exec "{apples_python}" "$@"')
    from_make = ("PYTHON", "MAKE", "MFLAGS", "XDG_CACHE_HOME")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(from_make)}
    environment |= {"HOME": str(home), "PATH": f"{home / 'bin'}:{system_tools}", "SSL_CERT_FILE": ca_bundle}

    # The machine may reach PyPI and npm only through the mirrors in its user's configuration.
    environment.setdefault("XDG_CONFIG_HOME", str(Path.home() / ".config"))
    environment.setdefault("NPM_CONFIG_USERCONFIG", str(Path.home() / ".npmrc"))
    environment.setdefault("NPM_CONFIG_CACHE", str(Path.home() / ".npm"))
    run("make", ".venv/.ready", "local/azurite/node_modules/.ready", cwd=clone, env=environment)

    python = (clone / ".venv/bin/python").resolve()
    assert python.is_relative_to(home)
    assert not python.is_relative_to(clone)

    with refusing_proxy() as (url, requests):
        environment |= {"http_proxy": url, "https_proxy": url, "no_proxy": "localhost", "NO_PROXY": ""}
        run("make", "run", "ORDERS=20", "EVENTS=100", "CRASHES=0", cwd=clone, env=environment)
    assert requests == []


@pytest.mark.parametrize("is_clone", [True, False], ids=["clone", "init"])
def test_scripts_run_after_a_checkout_with_autocrlf(tmp_path, is_clone):
    original = tmp_path / "shop"
    if is_clone:
        copy_checkout(original)
    else:
        run_in(tmp_path, "init", "shop")
    run("git", "init", cwd=original)
    run("git", "add", ".", cwd=original)

    checkout = tmp_path / "checkout"
    run("git", "-c", "core.autocrlf=true", "checkout-index", "--all", f"--prefix={checkout}/", cwd=original)
    assert [script for script in checkout.rglob("*.sh") if b"\r" in script.read_bytes()] == []

    (checkout / ".python-version").write_text(f"3.{sys.version_info.minor}\r\n")
    (checkout / "infra/hooks/preprovision.py").write_text("print('started')")
    hook = checkout / "infra/hooks/preprovision.sh"
    assert run("sh", hook, env=os.environ | {"PYTHON": sys.executable}) == "started\n"
