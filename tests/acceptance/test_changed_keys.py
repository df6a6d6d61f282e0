"""A newcomer renames the starter's queue. `dev` and the project's tests stop until the printed command is run."""

import re
import shlex
import subprocess
import sys

import pytest

from tests.support.dev import TIMEOUT_SECONDS, run, running_dev, start

PYTEST = (sys.executable, "-m", "pytest")


@pytest.fixture
def shop(tmp_path):
    run(tmp_path, "init", "shop")
    return tmp_path / "shop"


def rename_the_queue(shop):
    for name in ("test_function_app.py", "function_app.py"):
        file = shop / name
        file.write_text(file.read_text().replace('"orders"', '"purchases"'))


def follow(shop, output):
    run(shop, *shlex.split(re.search(r"accept the change:\n.* (topology .*)", output)[1]))


def ending(shop, *arguments, **options):
    with start(shop, *arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options) as process:
        try:
            output, _ = process.communicate(timeout=TIMEOUT_SECONDS)
        finally:
            process.terminate()
    return process.returncode, output


def test_the_projects_tests_fail_until_the_change_is_accepted(shop):
    rename_the_queue(shop)

    code, output = ending(shop, "--color=no", "--tb=line", cli=PYTEST)
    assert (code, "2 failed" in output) == (1, True), output

    follow(shop, output)
    assert ending(shop, cli=PYTEST)[0] == 0


@pytest.mark.parametrize("options", [[], ["--no-host"]], ids=str)
def test_dev_does_not_start(shop, options):
    rename_the_queue(shop)

    code, output = ending(shop, "dev", "--free-ports", *options)

    assert code == 1
    assert "pass renamed_from='orders'" in output


def test_dev_stops_the_app_at_a_reload_until_the_change_is_accepted(shop):
    with running_dev(shop) as dev:
        dev.until("Ready")
        rename_the_queue(shop)
        output = dev.until("The app is not running")

        follow(shop, output)
        dev.until("Ready")
        ((result,),) = run(
            shop, "send", "purchases", "--wait", "90", body={"order_id": "o1", "customer_id": "c1", "cents": 5}
        )["copies"]

    assert result["outcome"] == "processed"
