"""`Harness` and `verify` refuse the app of function_app.py if its keys differ from those in topology.json."""

import shlex
from contextlib import contextmanager
from importlib import import_module
from unittest.mock import patch

import pytest

from shared import Processed
from shared.app import DeclarationError, IdempotentApp
from shared.testing import Harness, verify
from shared.testing.fakes import sandbox
from tests.support.isolation import isolated
from tests.support.terminal import run_in

ON_BLUEPRINT = """
import azure.functions as func
from shared.app import IdempotentApp, IdempotentBlueprint

blueprint = IdempotentBlueprint(database="bank")
accounts = blueprint.container("accounts", partition_key="/account")

def clean(text):
    return text.strip()

@blueprint.on_queue("payments", container=accounts, partition="account", identity=lambda d: clean(d.message_id))
async def pay(message: dict, work): ...

app = IdempotentApp()
app.register_functions(blueprint)
"""
APPS = {
    "app": ON_BLUEPRINT,
    "not strict": ON_BLUEPRINT.replace("IdempotentApp()", "IdempotentApp(strict=False)"),
    "plain app": ON_BLUEPRINT.replace("IdempotentApp()", "func.FunctionApp()"),
    "another variable": f"{ON_BLUEPRINT}\nbank = app\ndel app",
}
PAYMENT = {"account": "a"}


def record(folder, source=ON_BLUEPRINT):
    (folder / "function_app.py").write_text(source)
    assert run_in(folder, "topology").code == 0


def edit(folder, old="text.strip()", new="text.lower()"):
    file = folder / "function_app.py"
    file.write_text(file.read_text().replace(old, new))


@contextmanager
def imported(folder):
    with isolated(folder, {}), pytest.MonkeyPatch.context() as patched:
        patched.syspath_prepend(folder)
        yield import_module("function_app")


def app_of(module):
    return getattr(module, "app", None) or module.bank


@pytest.mark.parametrize("source", APPS.values(), ids=APPS)
async def test_a_changed_key_is_refused_until_the_printed_command_is_run(tmp_path, source):
    record(tmp_path, source)
    edit(tmp_path)

    with imported(tmp_path) as module:
        with pytest.raises(DeclarationError, match="restore identity=") as raised:
            Harness(app_of(module))
        with pytest.raises(DeclarationError, match="restore identity="):
            await verify(app_of(module), [("payments", PAYMENT)])

    (command,) = [line for line in str(raised.value).splitlines() if line.startswith("  idempotent-consumers ")]
    assert run_in(tmp_path, *shlex.split(command)[1:]).code == 0
    with imported(tmp_path) as module:
        assert await Harness(app_of(module)).send("payments", PAYMENT) == Processed(None)


def test_a_new_consumer_is_no_change(tmp_path):
    record(tmp_path)
    fees = 'blueprint.on_queue("fees", function_name="fee", container=accounts, partition="account")(pay)'
    edit(tmp_path, "app = IdempotentApp()", f"{fees}\napp = IdempotentApp()")

    with imported(tmp_path) as module:
        Harness(module.app)


@pytest.mark.parametrize("source", [APPS["app"], APPS["plain app"]], ids=["app", "plain app"])
def test_a_blueprint_and_an_app_of_the_test_are_not_compared(tmp_path, source):
    record(tmp_path, source)
    edit(tmp_path)
    own = IdempotentApp(topology=tmp_path / "topology.json")

    @own.on_queue("trial", container=own.container("accounts", partition_key="/account"), partition="account")
    async def trial(message: dict, work): ...

    with imported(tmp_path) as module:
        Harness(module.blueprint)
        Harness(own)


def test_a_patch_fails_only_its_own_test(tmp_path):
    record(tmp_path)

    with imported(tmp_path) as module:
        with (
            patch.object(module, "clean", lambda text: text),
            pytest.raises(DeclarationError, match="before any patch"),
        ):
            Harness(module.app)
        Harness(module.app)


def test_an_app_is_compared_once(tmp_path):
    record(tmp_path)

    with imported(tmp_path) as module, patch.object(sandbox, "compare_keys", wraps=sandbox.compare_keys):
        for _ in range(3):
            Harness(module.app)

        assert sandbox.compare_keys.call_count == 1
