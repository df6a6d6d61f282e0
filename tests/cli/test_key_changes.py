"""`topology` records what keys depend on, and notices a change."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from shared.app.key_changes.changes import KeyChange, KeyComparison
from shared.cli.main import main
from tests.docs.pages import ROOT
from tests.support.terminal import run_in

FILE = Path("topology.json")
APP = """
import enum, functools, json, os
from typing import Annotated, Literal
from uuid import UUID
from idempotent_consumers import BodyField, Effect, Ignore, Versions
from idempotent_consumers.app import IdempotentApp
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, field_validator, model_validator

app = IdempotentApp(database="bank")
accounts = app.container("accounts", partition_key="/account")
PREFIX = "a-"
EFFECTS = [Effect(name="pay")]
Region = enum.StrEnum("Region", "eu us")

class Payer(BaseModel):
    account: str

class Payment(BaseModel):
    ref: str
    payer: Payer
    cents: int
    order: str
    revision: int

    @property
    def place(self):
        return self.order[:2]

def clean(text):
    return text.strip()

def rate_id(delivery):
    return PREFIX + clean(delivery.message_id)

def header(name):
    return lambda delivery: delivery.properties[name]

@app.on_queue("payments", container=accounts, partition="payer.account", identity="ref", fingerprint=Ignore("at"))
async def pay(message: Payment, work): ...

@app.on_subscription(
    "orders", "ledger", container=accounts, partition="place", entity_id="order",
    versions=Versions("revision", entity="place"),
)
async def book(message: Payment, work): ...

@app.on_event_hub("rates", container=accounts, partition=lambda d: d.partition_key, meaning=lambda d: [d.subject])
async def rate(message: dict, work): ...

@app.on_queue("fees", name="fee", container=accounts, partition=header("bank"), identity=(rate_id, BodyField("n")))
async def fee(message: dict, work): ...

@app.on_http("accounts/{account}/payments", name="transfer", container=accounts, effects=EFFECTS,
             partition="account")
async def transfer(message: dict, work): ...

@app.on_timer("0 0 * * * *", name="hourly", container=accounts, parse=lambda d: d)
async def close(message, work): ...
"""
VALIDATOR = """
    @field_validator("%s")
    @classmethod
    def lower(cls, value):
        return value.lower()

    @property"""
MODEL_VALIDATOR = """
    @model_validator(mode="after")
    def check(self):
        %s
        return self

    @property"""
NEW_PARAMETER = ("{account}/payments", "{account_id}/payments", 'partition="account")', 'partition="account_id")')


def edit(*pairs):
    source = Path("function_app.py").read_text()
    for old, new in zip(pairs[::2], pairs[1::2], strict=True):
        assert source.count(old) == 1
        source = source.replace(old, new)
    Path("function_app.py").write_text(source)


@pytest.fixture(autouse=True)
def recorded(cli):
    Path("function_app.py").write_text(APP)
    assert cli("topology")[0] == 0


def changes_of(cli, *arguments):
    code, result = cli("topology", *arguments)
    return code, [f"{each['consumer']}: {each['part']}" for each in result["key_changes"]]


CHANGES = [
    (("ref: str", "ref: UUID"), ["pay: identity"]),
    (("ref: str", "ref: int | None"), ["pay: identity"]),
    (("ref: str", 'ref: str = Field(alias="id")'), ["pay: identity"]),
    (("ref: str", 'ref: str = "none"'), ["pay: identity"]),
    (("ref: str", "ref: Annotated[str, AfterValidator(str.lower)] | None"), ["pay: identity"]),
    (("\n    @property", VALIDATOR % "ref"), ["pay: identity"]),
    (("\n    @property", MODEL_VALIDATOR % "self.ref = self.ref.lower()"), ["pay: identity"]),
    (("account: str", "account: UUID"), ["pay: partition"]),
    (("account: str", "account: str\n    model_config = ConfigDict(str_to_lower=True)"), ["pay: partition"]),
    ((', identity="ref"', ""), ["pay: identity"]),
    (('entity="place"', 'entity="ref"'), ["book: versions entity"]),
    (("[:2]", "[:3]"), ["book: partition"]),
    (("order: str", "order: Annotated[str, AfterValidator(lambda v: v[1:])]"), ["book: partition", "book: entity_id"]),
    (("d.partition_key", "d.session_id"), ["rate: partition"]),
    (("[d.subject]", "[]"), ["rate: meaning"]),
    (("text.strip()", "text.lower()"), ["fee: identity"]),
    (('"a-"', '"b-"'), ["fee: identity"]),
    (('BodyField("n")', 'BodyField("m")'), ["fee: identity"]),
    (('header("bank")', 'header("branch")'), ["fee: partition"]),
    (('"fees"', '"charges"'), ["fee: source"]),
    (('Effect(name="pay")', 'Effect(name="payout")'), ["transfer: effects"]),
    (('name="fee"', 'name="charge"'), ["fee: name"]),
    (('name="hourly"', 'name="close"'), ["close: name"]),
    (('"payments", c', '"payments-v2", c'), ["pay: source"]),
    (('"ledger"', '"books"'), ["book: name"]),
    (("on_http", "on_webhook"), ["transfer: trigger"]),
    (NEW_PARAMETER, ["transfer: source"]),
    (('name="transfer"', 'name="transfer", caller=lambda request: request.url'), ["transfer: caller"]),
]


OLD_DIGESTS = {
    "orders/ledger": {"partition": "field place: property 1b9a23ab of (order: str)"},
    "rates/$Default": {"partition": "function d366b4cd", "meaning": "function c2dae003"},
    "fee": {"identity": "function 421e3545, body field 'n'", "partition": "function 8d31bdb3"},
}
"""What version 0.4.0 recorded for `APP`."""


def record_old_digests():
    content = json.loads(FILE.read_text())
    for name, parts in OLD_DIGESTS.items():
        content["deployment"]["keys"][name] |= parts
    FILE.write_text(json.dumps(content, indent=2) + "\n")


@pytest.mark.parametrize(("edits", "expected"), CHANGES, ids=[edits[1][-50:] for edits, _ in CHANGES])
def test_a_changed_key_fails_the_check(cli, edits, expected):
    edit(*edits)
    assert changes_of(cli, "--check") == (1, expected)
    record_old_digests()
    assert changes_of(cli, "--check") == (1, expected)


@pytest.mark.parametrize("strict", [False, True])
def test_old_digests_pass_the_check_and_are_rewritten_without_asking(cli, strict):
    edit('database="bank"', f'database="bank", strict={strict}')
    cli("topology", "--accept-keys")
    current = FILE.read_bytes()
    record_old_digests()
    old = FILE.read_bytes()
    code, result = cli("topology", "--check")
    assert (code, result["changes"], result["key_changes"], FILE.read_bytes()) == (0, [], [], old)
    code, result = cli("topology")
    assert (code, FILE.read_bytes()) == (0, current)
    assert result["changes"] == [f"rewrite the digests of {name}, whose keys stay the same" for name in OLD_DIGESTS]


def test_old_digests_stay_until_a_change_is_accepted(cli):
    record_old_digests()
    old = FILE.read_bytes()
    edit("d.partition_key", "d.session_id")
    assert (changes_of(cli), FILE.read_bytes()) == ((1, ["rate: partition"]), old)
    assert changes_of(cli, "--accept-keys") == changes_of(cli, "--check") == (0, [])
    assert "421e3545" not in FILE.read_text()


@pytest.mark.parametrize(("recorded", "is_old"), [("function 0123abcd", True), ("function 0123abcd4567", False)])
def test_only_an_old_digest_is_said_to_depend_on_the_version_of_python(recorded, is_old):
    change = KeyChange("fee", "identity", recorded, "function 89abcdef0123", "restore identity=")
    text = "\n".join(KeyComparison({}, {}, [change]).lines("ic"))
    assert ("run `ic topology` under the version that recorded it" in text) == is_old


HARMLESS = [
    ("cents: int", "cents: float\n    note: str"),
    ("ref: str", "ref: Annotated[str, Field(max_length=9)] | None = None"),
    ("ref: str", "ref: Region"),
    ("ref: str", 'ref: Literal["a", "b"]'),
    ("ref: str", 'reference: str = Field(alias="ref")', 'identity="ref"', 'identity="reference"'),
    ("\n    @property", VALIDATOR % "cents"),
    ("\n    @property", MODEL_VALIDATOR % "assert self.cents > 0"),
    (
        "def clean(text):\n    return text.strip()",
        'def clean(x: str) -> str:\n    "Trim."\n    return (x.strip())  # ok',
    ),
    ("lambda d: d.partition_key", "key", "def clean", "def key(event):\n    return event.partition_key\ndef clean"),
    ("async def pay(message: Payment, work): ...", "async def debit(message: Payment, work):\n    return 1"),
    ("0 0 * * * *", "0 30 * * * *"),
    (*NEW_PARAMETER, 'name="transfer"', 'name="transfer", renamed_from="accounts/{account}/payments"'),
]


@pytest.mark.parametrize("edits", HARMLESS, ids=[edits[1][-50:] for edits in HARMLESS])
def test_an_edit_that_keeps_the_keys_passes(cli, edits):
    before = FILE.read_bytes()
    edit(*edits)
    assert (changes_of(cli), FILE.read_bytes()) == ((0, []), before)


@pytest.mark.parametrize(
    ("old", "new"), [('"payments"', '"v2"'), ('"orders", "ledger"', '"sales", "books"'), ('"rates"', '"prices"')]
)
def test_following_the_advice_keeps_the_keys(cli, old, new):
    edit(old, new)
    options = [each["remedy"].split()[1] for each in cli("topology")[1]["key_changes"]]
    edit(new, ", ".join([new, *options]))
    assert options
    assert changes_of(cli) == (0, [])


@pytest.mark.parametrize(
    ("replaced", "decorator", "is_renamed"),
    [
        ("on_queue", "on_http", False),
        ("on_queue", "on_webhook", False),
        ("on_http", "on_queue", False),
        ("on_http", "on_http", True),
        ("on_queue", "on_queue", True),
    ],
)
def test_a_route_is_never_taken_for_a_renamed_queue_or_the_reverse(cli, replaced, decorator, is_renamed):
    consumer = '@app.{}("{}", container=accounts, partition="account")\nasync def own(message: dict, work): ...'
    Path("function_app.py").write_text(APP + consumer.format(replaced, "old"))
    assert changes_of(cli) == (0, [])

    Path("function_app.py").write_text(APP + consumer.format(decorator, "new"))
    assert changes_of(cli) == ((1, ["own: source"]) if is_renamed else (0, []))


def test_a_change_is_recorded_only_when_it_is_accepted(cli):
    edit('"payments", c', '"payments-v2", c')
    assert changes_of(cli) == changes_of(cli, "--check") == (1, ["pay: source"])
    assert "payments-v2" in json.loads(FILE.read_text())["queues"]
    assert changes_of(cli, "--accept-keys") == changes_of(cli, "--check") == (0, [])


def test_each_accepted_change_is_printed_with_its_risk(cli, tmp_path):
    edit('entity="place"', 'entity="ref"', 'Effect(name="pay")', 'Effect(name="payout")', '"hourly"', '"closing"')
    before = FILE.read_bytes()
    accepted = cli("topology", "--accept-keys")[1]["accepted_key_changes"]
    FILE.write_bytes(before)

    ran = run_in(tmp_path, "topology", "--accept-keys")

    assert [change["part"] for change in accepted] == ["versions entity", "effects", "name"]
    assert len({change["risk"] for change in accepted}) == 3
    for change in accepted:
        assert all(change[field] in ran.out for field in ("consumer", "current", "risk"))
        assert change["remedy"] not in ran.out
    assert "finish or skip the steps of hourly" in ran.out


def test_a_change_that_is_not_recorded_is_not_shown_as_accepted(cli):
    edit('entity="place"', 'entity="ref"', '"rates", c', '"prices", c')
    assert cli("topology")[1]["accepted_key_changes"] == []

    edit('"fees", name', '"fees", subject="Fee*", name')
    code, result = cli("topology", "--accept-keys")

    assert (code, result["written"], result["accepted_key_changes"]) == (1, False, [])


def test_a_changed_caller_fails_the_check(cli):
    edit('name="transfer"', 'name="transfer", caller=lambda request: request.url')
    cli("topology", "--accept-keys")

    edit("request.url", "request.url.lower()")

    assert changes_of(cli) == (1, ["transfer: caller"])


def test_an_added_effect_is_recorded_without_an_alarm(cli):
    edit('Effect(name="pay")', 'Effect(name="pay"), Effect(name="mail")')
    assert changes_of(cli) == (0, [])
    assert json.loads(FILE.read_text())["deployment"]["keys"]["transfer"]["effects"] == "mail, pay"


def test_a_removed_consumer_is_forgotten(cli):
    edit("@app.on_timer", "# ")
    [change] = cli("topology")[1]["changes"]
    assert change.startswith("forget the keys of hourly ")


@pytest.mark.parametrize(
    ("edits", "asks"),
    [
        (('name="hourly"', 'name="closing"'), True),
        (('"hourly", container=accounts', '"hourly", container=app.container("days", partition_key="/day")'), True),
        (("@app.on_timer", "# "), True),
        (('name="fee"', 'name="fees"'), False),
        (('@app.on_queue("fees"', "# "), False),
    ],
    ids=["renamed timer", "moved timer", "removed timer", "renamed consumer", "removed consumer"],
)
def test_the_check_asks_to_finish_the_steps_of_a_timer_that_loses_its_record(edits, asks, capsys, monkeypatch):
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.delitem(sys.modules, "function_app", raising=False)
    edit(*edits)

    code = main(["topology", "--check"])
    del sys.modules["function_app"]

    assert (code, "finish or skip the steps of" in capsys.readouterr().out) == (1, asks)


@pytest.mark.parametrize("strict", [False, True])
def test_the_check_fails_until_the_keys_are_recorded(cli, strict):
    content = json.loads(FILE.read_text())
    del content["deployment"]["keys"]
    FILE.write_text(json.dumps(content))
    edit('database="bank"', f'database="bank", strict={strict}')
    assert [cli("topology", *options)[0] for options in (["--check"], [], ["--check"])] == [1, 0, 0]


@pytest.mark.parametrize("damaged", [[], {"fee": None}, {"fee": {"source": 1}}])
def test_damaged_records_are_refused(cli, damaged):
    content = json.loads(FILE.read_text())
    content["deployment"]["keys"] = damaged
    FILE.write_text(json.dumps(content))
    code, result = cli("topology")
    assert (code, "deployment.keys" in json.dumps(result)) == (2, True)


@pytest.mark.parametrize("options", [[], ["--no-host"]], ids=["its own host", "Core Tools"])
@pytest.mark.parametrize("strict", [True, False])
def test_dev_refuses_the_change(strict, options):
    edit("ref: str", "ref: UUID", 'database="bank"', f'database="bank", strict={strict}')
    command = [sys.executable, "-m", "shared.cli.dev_plan", "ic", *options]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}

    plan = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60)  # noqa: S603

    assert (plan.returncode, plan.stdout) == (1, "")
    expected = {"    recorded: field ref: str", "    now:      field ref: UUID", "  ic topology --accept-keys"}
    assert expected < set(plan.stderr.splitlines())
