"""No command runs a handler for a deployed target with a value from a .env file without saying so."""

import asyncio
import json
import os
import re
import sys
from importlib import import_module
from pathlib import Path

import pytest
from azure.servicebus import ServiceBusMessage

from shared.operations.environment.dotenv_values import BeforeImport
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from tests.support.console import console_for
from tests.support.hotel import app, booking
from tests.support.replay_entries import dated
from tests.support.terminal import WHY, at_terminal, run_in

from .test_exported_connections import PROD, clean_shell, select_azd_environment  # noqa: F401

CODE = """
import os

from dotenv import load_dotenv

from shared.app import IdempotentApp

load_dotenv()
FEE = os.environ.get("FeeCents", "250")
app = IdempotentApp(database="hotel")
options = {"container": app.container("rooms", partition_key="/room"), "partition": "room"}

async def book(message: dict, work):
    print("The handler runs.", flush=True)
    work.upsert({"id": "price", "fee": FEE})

app.on_queue("bookings", function_name="bookings", **options)(book)
app.on_webhook("portal", function_name="portal", **options)(book)
"""
WARNING = "from a .env file on this machine, which may not be the deployed ones: FeeCents."


@pytest.fixture
def prod(hotel, tmp_path):
    (tmp_path / "function_app.py").write_text(CODE)
    (tmp_path / ".env").write_text("FeeCents=1\n")
    (tmp_path / "m.jsonl").write_text(json.dumps(dated({"messageId": "m", "body": {"room": "1"}})))
    return select_azd_environment(tmp_path, hotel.cli.settings)


async def fee(hotel):
    document = await hotel.rooms.read("1", "price")
    return document and document.body["fee"]


@pytest.mark.parametrize("command", ["replay", "resubmit"])
async def test_the_handler_runs_with_local_values_only_if_that_risk_is_accepted(hotel, prod, tmp_path, command):
    words = ["replay", "bookings", "m.jsonl"]
    if command == "resubmit":
        words = ["parked", "resubmit", await hotel.park(booking("1"), "e")]

    preview = await at_terminal(tmp_path, *words, "--dry-run")
    assert (WARNING in preview.out, "[y/N]" in preview.out) == (True, False)

    refused = await at_terminal(tmp_path, *words, *WHY, "--settings", prod)
    assert (refused.code, await fee(hotel)) == (2 if command == "replay" else 1, None)
    assert (WARNING in refused.out, "--accept-risk local-settings" in refused.out) == (True, True)

    accepted = await at_terminal(tmp_path, *words, *WHY, "--settings", prod, "--accept-risk", "local-settings")
    assert (accepted.code, await fee(hotel)) == (0, "1")


@pytest.mark.parametrize("reading", ['dotenv_values(".env")["FeeCents"]', '(load_dotenv(), os.environ["FeeCents"])[1]'])
async def test_it_is_a_risk_if_the_handler_itself_reads_the_file(hotel, prod, tmp_path, reading):
    code = CODE.replace("load_dotenv()", "from dotenv import dotenv_values").replace('"fee": FEE', f'"fee": {reading}')
    (tmp_path / "function_app.py").write_text(code)

    ran = await asyncio.to_thread(run_in, tmp_path, "replay", "bookings", "m.jsonl", *WHY, "--settings", prod)

    assert (ran.code, await fee(hotel), "FEECENTS" in ran.err) == (2, None, True)


async def test_the_advice_works_for_a_target_that_only_the_file_names(hotel, tmp_path):
    """The hub's namespace makes the target a deployed one. The command never connects to it."""
    in_file = hotel.cli.settings | {"EventHubConnection__fullyQualifiedNamespace": "prod.invalid"}
    (tmp_path / "function_app.py").write_text(CODE)
    (tmp_path / ".env").write_text("".join(f"{name}='{value}'\n" for name, value in in_file.items()))
    (tmp_path / "m.jsonl").write_text(json.dumps(dated({"messageId": "m", "body": {"room": "1"}})))
    replay = ("replay", "bookings", "m.jsonl", *WHY)

    refused = await asyncio.to_thread(run_in, tmp_path, *replay)
    assert (refused.code, await fee(hotel)) == (2, None)

    names, option = re.search(r"export .*\((.+)\), and pass `(.+)`", " ".join(refused.err.split())).groups()
    exported = {name: in_file[name] for name in names.split(", ")}
    ran = await asyncio.to_thread(run_in, tmp_path, *replay, option, settings=exported)
    assert (ran.code, await fee(hotel)) == (0, "250")


async def test_a_command_that_runs_no_handler_is_quiet(hotel, prod, tmp_path):
    await hotel.dead_letter(ServiceBusMessage(booking("1"), message_id="m"))
    ran = await at_terminal(tmp_path, "dead-letters", "resubmit", "--all", *WHY, "--settings", prod)
    assert (ran.code, ".env" in ran.out) == (0, False)


async def test_the_consoles_preview_names_the_risk(hotel, prod, tmp_path, monkeypatch):
    services = Services.of(app, Target("the test", hotel.cli.settings))
    services.before_import = BeforeImport(tmp_path, dict(os.environ), {})
    monkeypatch.setenv("FeeCents", "1")
    async with console_for(services) as console:
        assert WARNING in await console.post("/parked/resubmit", name=await hotel.park(booking("1"), "e"))
    await services.close()


@pytest.mark.parametrize(
    ("file", "shell", "deployed", "imported", "is_local"),
    [
        (".env", None, None, "1", True),
        ("../.env", None, None, "1", True),
        ("shop/config/local.env", None, None, "1", True),
        (".env.local", None, "250", "1", True),
        (".env", "1", None, "1", True),
        (".env", None, "1", "1", False),
        (".env", None, "250", "250", False),
        (".env", "7", None, "7", False),
        (".env", None, None, None, False),
        (".env.example", None, None, "1", False),
        (".azure/prod/.env", None, None, "1", False),
    ],
)
def test_which_values_are_local(tmp_path, monkeypatch, file, shell, deployed, imported, is_local):
    path = tmp_path / "app" / file
    (tmp_path / "app").mkdir()
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"\xef\xbb\xbf# \xff\rexport FEE = '1'\r\n")
    if shell or deployed:
        monkeypatch.setenv("FEE", deployed or shell)
    before = BeforeImport.of(Target("prod", PROD | ({"FEE": deployed} if deployed else {})), tmp_path / "app")

    monkeypatch.delitem(sys.modules, "dotenv", raising=False)
    if imported:
        monkeypatch.setenv("FEE", imported)
    assert before.local_values() == ["FEE"] * is_local


@pytest.mark.parametrize(
    ("text", "names"),
    [
        pytest.param("FEE=1\n", ["FEE"], id="only in the file"),
        pytest.param("DEPLOYED=1\nHIDDEN=1\nEMPTY=\n", [], id="never taken from the file"),
        pytest.param('KEY="first\nc2VjcmV0=\nuser=root\n"\nFEE=1', ["FEE", "KEY"], id="in double quotes"),
        pytest.param("KEY='first\r\nuser=root\r\n'\r\nFEE=1", ["FEE", "KEY"], id="in single quotes"),
        pytest.param('KEY="a \\" b\nuser=root"', ["KEY"], id="with an escaped quote"),
        pytest.param("KEY=first\r\nc2VjcmV0==\r\n", ["KEY"], id="without quotes"),
    ],
)
def test_a_reader_of_the_file_can_take_any_name_but_no_part_of_a_value_is_shown(tmp_path, monkeypatch, text, names):
    (tmp_path / ".env").write_bytes(text.encode())
    monkeypatch.setenv("DEPLOYED", "250")
    before = BeforeImport.of(Target("prod", PROD | {"DEPLOYED": "250"}), tmp_path)

    import_module("dotenv")
    assert before.local_values(hidden=["Hidden"]) == names


def test_a_local_target_needs_no_warning():
    assert BeforeImport.of(Target("local", {"AzureWebJobsStorage": "UseDevelopmentStorage=true"}), Path()) is None
