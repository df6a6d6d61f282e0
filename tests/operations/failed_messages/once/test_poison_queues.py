"""The `dead-letters` commands on the poison queue of a `once` function, with the real SDK and Azurite."""

import asyncio
import base64
import importlib
import json
import re
import shlex
import sys
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from email.utils import format_datetime, parsedate_to_datetime
from itertools import count

import azure.functions as func
import pytest
from azure.core.exceptions import ClientAuthenticationError, HttpResponseError, ServiceResponseError
from azure.core.pipeline.transport import AioHttpTransport
from azure.data.tables.aio import TableServiceClient
from azure.storage.queue import QueueServiceClient

from shared.operations.audit.trail import Audit, find_actions
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from shared.operations.failed_messages.model import Selection
from shared.operations.failed_messages.once import poison_queues, poison_receiver
from shared.operations.failed_messages.once.poison_messages import PoisonMessages
from shared.operations.failed_messages.repair.discard import Discard
from shared.operations.failed_messages.repair.repair import Repair
from shared.operations.failed_messages.repair.resubmission import Resubmission
from shared.parking.storage_account import API_VERSION
from tests.support.console import console_for
from tests.support.terminal import WHY, Terminal, choices, with_reason

ACCEPT_DUPLICATE = ("--accept-risk", "duplicate")
APP = """
from datetime import timedelta

import azure.functions as func

from shared.app import IdempotentApp

app = IdempotentApp()
printed = []

def by_body(message):
    return message.get_json()["id"]

@app.queue_trigger("message", "%Labels%", "Queues")
@app.once("label", identity=by_body, fingerprint=lambda message: message.get_json()["to"], in_doubt="repeat")
def print_label(message: func.QueueMessage):
    printed.append(by_body(message))

@app.queue_trigger("message", "ids", "Queues", data_type="binary")
@app.once("by-id", identity=lambda message: message.id, in_doubt="repeat")
def by_id(message: func.QueueMessage): ...

@app.queue_trigger("message", "old", "Queues")
@app.once("brief", identity=by_body, retention=timedelta(microseconds=1), in_doubt="repeat")
def brief(message: func.QueueMessage): ...

@app.once("helper", identity=str, fingerprint="content", in_doubt="repeat")
def helper(id): ...

@app.queue_trigger("message", "helped", "Queues")
def helped(message: func.QueueMessage):
    helper(message.id)

@app.queue_trigger("message", "scans", "Queues", data_type="binary")
@app.once("scan", identity=lambda message: message.get_body()[:2], in_doubt="repeat")
def scan(message: func.QueueMessage): ...

def looked_up(message):
    raise ConnectionError

@app.queue_trigger("message", "remote", "Queues")
@app.once("look-up", identity=looked_up, in_doubt="repeat")
def look_up(message: func.QueueMessage): ...

@app.queue_trigger("message", "watched", "Queues")
@app.once("watch", identity=by_body, in_doubt="repeat")
def watch(message: func.QueueMessage): ...

@app.queue_trigger("message", "Watched-Poison", "Queues")
def report_failure(message: func.QueueMessage): ...
"""
POISON = "labels-poison"
LABELS = ("--consumer", POISON)
SEND = AioHttpTransport.send
ENCODINGS = pytest.mark.parametrize("shop", ["base64", "none"], indirect=True)


def label(id):
    return json.dumps({"id": str(id), "to": "Zoë <&> \n"}, ensure_ascii=False, indent=1).encode()


class Shop:
    """The app and its queues. It sees every request of the commands, which use the SDK's async clients."""

    def __init__(self, module, cli, queues, encoding):
        self.module, self.cli, self.queues, self.encoding = module, cli, queues, encoding
        self.services = Services.of(module.app, Target("the test", cli.settings))
        self.requests = []
        self.intercept = None
        self.clock_lead = timedelta(seconds=1)
        """Added to the service's clock, so that no test waits for its messages to be a second old."""
        self._receipts = {}

    def text(self, body):
        return base64.b64encode(body).decode() if self.encoding == "base64" else body.decode()

    def add(self, *texts, queue=POISON):
        return [f"{queue}:{self.queues.get_queue_client(queue).send_message(each).id}" for each in texts]

    def poison(self, *ids, queue=POISON):
        return self.add(*(self.text(label(id)) for id in ids), queue=queue)

    def take(self, queue):
        client = self.queues.get_queue_client(queue)
        messages = list(client.receive_messages(messages_per_page=32, visibility_timeout=600))
        client.clear_messages()
        return messages

    def texts(self, queue):
        return sorted(each.content for each in self.take(queue))

    def length(self, queue=POISON):
        return self.queues.get_queue_client(queue).get_queue_properties().approximate_message_count

    def end_periods(self):
        """Do what a minute does to the messages that a command has hidden."""
        for id, receipt in self._receipts.items():
            with suppress(HttpResponseError):
                self.queues.get_queue_client(POISON).update_message(id, receipt, visibility_timeout=0)
        self._receipts.clear()

    async def run_function(self):
        for message in self.take("labels"):
            body = base64.b64decode(message.content) if self.encoding == "base64" else message.content.encode()
            function = self.module.app.get_functions()[0].get_user_function()
            await asyncio.to_thread(function, message=func.QueueMessage(id=message.id, body=body))

    async def repair(self, *, discards):
        """Run one operator's command without the terminal, which two cannot share."""
        source = PoisonMessages(self.services, poison_queues.by_name(self.services)[POISON])
        audit = await Audit.begin(self.services, "A test.")
        work = (Discard if discards else Resubmission)(services=self.services, source=source, audit=audit)
        repair = Repair(work, Selection(), Gaps())
        results = []
        try:
            await repair.run(results.append)
        except ServiceUnavailable as error:
            repair.gaps.errors.append(error)
        return results, repair.gaps

    async def send(self, transport, request, **options):
        async def forward():
            response = await SEND(transport, request, **options)
            self._observe(request, response)
            return response

        self.requests.append(request)
        return await (self.intercept(request, forward) if self.intercept else forward())

    def _observe(self, request, response):
        if "comp=metadata" in request.url:
            now = parsedate_to_datetime(response.headers["Date"]) + self.clock_lead
            response.headers["Date"] = format_datetime(now, usegmt=True)
        elif request.method == "GET" and f"/{POISON}/messages" in request.url:
            pairs = re.findall(r"<MessageId>(.*?)<.*?<PopReceipt>(.*?)<", response.text(), re.DOTALL)
            self._receipts.update(pairs)
        elif "x-ms-popreceipt" in response.headers:
            self._receipts[re.search(r"/messages/([^?]+)", request.url)[1]] = response.headers["x-ms-popreceipt"]


def is_copy(request):
    return request.method == "POST" and "/labels/messages" in request.url


@pytest.fixture
async def shop(azurite, tmp_path, monkeypatch, request):
    encoding = getattr(request, "param", "base64")
    host = {"version": "2.0", "extensions": {"queues": {"messageEncoding": encoding}}}
    (tmp_path / "host.json").write_text(json.dumps(host))
    (tmp_path / "label_shop.py").write_text(APP)
    settings = {"AzureWebJobsStorage": azurite, "Queues": azurite, "Labels": "Labels"}
    for name, value in settings.items():
        monkeypatch.setenv(name, value)
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module("label_shop")
    async with TableServiceClient.from_connection_string(azurite) as tables:
        async for table in tables.list_tables():
            await tables.delete_table(table.name)
    sources = ("labels", "ids", "old", "helped", "scans", "remote", "watched")
    names = [name + suffix for name in sources for suffix in ("", "-poison")]
    with QueueServiceClient.from_connection_string(azurite, api_version=API_VERSION) as queues:
        for name in names:
            queues.create_queue(name)
        shop = Shop(module, Terminal(tmp_path, settings, "label_shop:app"), queues, encoding)
        monkeypatch.setattr(AioHttpTransport, "send", lambda *arguments, **options: shop.send(*arguments, **options))
        yield shop
        for name in names:
            with suppress(HttpResponseError):
                queues.delete_queue(name)
    await shop.services.close()
    del sys.modules["label_shop"]
    if module.app._runner:
        await asyncio.to_thread(module.app._runner.close)


@ENCODINGS
async def test_following_only_the_printed_commands_repairs_a_poison_queue(shop, tmp_path):
    shop.poison(*range(40), 0)
    shop.add(label("plain").decode())  # With base64, the host moves it without calling the function.

    async def follow(output):
        """Run the commands of the first step, and then any command that a result names."""
        step = output.partition("Or:")[0]
        for line in re.findall(r"^ +idempotent-consumers (.+)", step, re.MULTILINE):
            placeholders = {"REASON": WHY[1], "FILE": tmp_path / "body"}
            ran = await shop.cli(*(placeholders.get(word, word) for word in shlex.split(line)))
            for named in re.findall(r"`(dead-letters show [^`]+)`", " ".join(ran.out.split())):
                await follow((await shop.cli(*named.split())).out)

    status = await shop.cli("status")
    assert re.search(r"42 messages in labels-poison\. The oldest expires at 20\d\d-", " ".join(status.out.split()))
    await follow(status.out)
    await shop.run_function()
    assert Counter(shop.module.printed) == Counter([*map(str, range(40)), "plain"])
    assert (await shop.cli.json("status"))["groups"] == []


@ENCODINGS
async def test_reading_and_dry_runs_only_peek_and_say_what_they_did_not_see(shop):
    first, *_, last = shop.poison(*range(34))
    listed = await shop.cli.json("dead-letters", "list", *LABELS)
    assert (listed["count"], len(listed["messages"]), listed["messages"][0]["message_id"]) == (34, 32, "0")
    assert "first 32 of the 34" in listed["notes"][0]
    shown = await shop.cli.json("dead-letters", "show", first, "--body")
    assert base64.b64decode(shown["body"]["base64"]) == label(0)
    assert shown["next_step"]["arguments"][:3] == ["dead-letters", "resubmit", first]
    assert "first 32 of the 34" in (await shop.cli("dead-letters", "show", last)).err
    for action in ("resubmit", "discard"):
        planned = await shop.cli.json("dead-letters", action, *LABELS, "--dry-run")
        assert (len(planned["results"]), planned["notes"]) == (32, listed["notes"])
    assert {each.method for each in shop.requests} == {"GET"}
    assert [each.dequeue_count for each in shop.take(POISON)] == [1] * 34


async def test_the_queue_is_covered_only_if_it_is_named(shop):
    [name] = shop.poison(1)
    for action in ("resubmit", "discard"):
        assert (await shop.cli.json("dead-letters", action, "--all", *WHY))["results"] == []
    for command in (("dead-letters", "list"), ("dead-letters", "discard", *WHY), ("parked", "list")):
        for consumer in ("label", "print_label"):
            notes = (await shop.cli.json(*command, "--consumer", consumer))["notes"]
            assert "`dead-letters list --consumer labels-poison`" in notes[0]
    assert "nothing else" in (await shop.cli("dead-letters", "discard", name, "orders:1", *WHY)).err
    assert shop.length() == 1


async def test_a_plain_list_names_the_queues_that_hold_messages_and_selects_none(shop):
    assert (await shop.cli.json("dead-letters", "list"))["notes"] == []
    names = [*shop.poison(1, 2), *shop.poison(3, queue="old-poison")]
    assert (await shop.cli.json("parked", "list"))["notes"] == []

    plain = await shop.cli.json("dead-letters", "list")
    assert (plain["count"], plain["messages"]) == (0, [])

    listed = []
    for command in re.findall(r"`(.+)`", (await shop.cli("dead-letters", "list")).out):
        listed += (await shop.cli.json(*shlex.split(command)))["messages"]
    assert [message["name"] for message in listed] == names


async def test_a_plain_list_succeeds_without_access_to_a_poison_queue(shop):
    async def deny(request, forward):
        if f"/{POISON}" in request.url:
            raise ClientAuthenticationError("Denied.")
        return await forward()

    shop.intercept = deny
    [note] = (await shop.cli.json("dead-letters", "list"))["notes"]
    assert f"{POISON} was not checked" in note


async def test_a_queue_that_the_host_has_not_created_is_empty(shop):
    shop.queues.delete_queue(POISON)
    assert (await shop.cli.json("dead-letters", "list", *LABELS))["count"] == 0
    assert (await shop.cli.json("dead-letters", "resubmit", *LABELS, *WHY))["results"] == []


async def test_a_queue_that_the_app_reads_is_not_changed(shop):
    shop.poison(1, queue="watched-poison")
    [group] = (await shop.cli.json("status", code=1))["groups"]
    assert "report_failure reads watched-poison" in group["next_step"]["advice"]
    assert "otherwise" not in group["next_step"]
    for action in ("resubmit", "discard"):
        refused = await shop.cli.json("dead-letters", action, "--consumer", "watched-poison", *WHY, code=2)
        assert "report_failure reads watched-poison" in refused["error"]
    assert [each.dequeue_count for each in shop.take("watched-poison")] == [1]


@ENCODINGS
async def test_a_copy_has_the_stored_or_the_edited_body_in_the_hosts_encoding(shop, tmp_path):
    [edited], _ = shop.poison(2), shop.add(f" {shop.text(label(1))}\n")
    stored = shop.text(label(1) if shop.encoding == "base64" else b" %b\n" % label(1))
    (body := tmp_path / "body").write_bytes(label(3))
    await shop.cli.json("dead-letters", "resubmit", edited, "--body", body, *ACCEPT_DUPLICATE, *WHY)
    await shop.cli.json("dead-letters", "resubmit", *LABELS, *WHY)
    assert [copy.content for copy in shop.take("labels")] == [shop.text(label(3)), stored]
    assert (await shop.cli.json("audit", "show", edited))["original"]["encoded_text"] == shop.text(label(2))
    [action] = (await shop.cli.json("audit", "list", "1"))["actions"]
    assert (action["action"], action["outcome"], shop.length()) == ("Resubmitted", "succeeded", 0)


async def test_a_successor_and_a_body_for_several_messages_are_refused(shop, tmp_path):
    [name] = shop.poison(1)
    (body := tmp_path / "body").write_bytes(label(2))
    for arguments, problem in (((name, "--to", "other"), "Omit --to"), ((*LABELS, "--body", body), "by its name")):
        assert problem in (await shop.cli("dead-letters", "resubmit", *arguments, *WHY)).err
    assert [each.dequeue_count for each in shop.take(POISON)] == [1]


@pytest.mark.parametrize(
    ("queue", "content", "problem"),
    [
        ("labels", b'{"id": "1", "to": "Zoe",}', "identity= raised JSONDecodeError"),
        ("labels", b'{"id": "", "to": "Zoe"}', "would be parked"),
        ("labels", b'{"id": "1"}', "fingerprint= raised KeyError"),
        ("labels", label(1).decode().encode("utf-16"), "not UTF-8"),
        ("helped", label(1).decode().encode("cp1252"), "not UTF-8"),
        ("labels", label(1) + b" " * 50_000, "48 KiB"),
    ],
    ids=["comma", "no id", "no fingerprint", "UTF-16", "Windows-1252", "too large"],
)
async def test_a_body_that_the_function_cannot_read_is_blamed_and_never_sent(shop, tmp_path, queue, content, problem):
    [name] = shop.poison(1, queue=f"{queue}-poison")
    (body := tmp_path / "body").write_bytes(content)
    for options in ((), ("--beyond-retention",)):
        ran = await shop.cli.json("dead-letters", "resubmit", name, "--body", body, *options, *WHY, code=1)
        assert problem in ran["results"][0]["detail"]
    assert (shop.length(queue), shop.length(f"{queue}-poison")) == (0, 1)


@pytest.mark.parametrize(("queue", "content"), [("scans", b"\xff\xfe\x00"), ("helped", b"{"), ("remote", b"{")])
async def test_a_body_that_is_binary_or_cannot_be_checked_here_can_be_sent(shop, tmp_path, queue, content):
    [name] = shop.poison(1, queue=f"{queue}-poison")
    (body := tmp_path / "body").write_bytes(content)
    await shop.cli.json("dead-letters", "resubmit", name, "--body", body, *ACCEPT_DUPLICATE, *WHY)
    assert shop.texts(queue) == [shop.text(content)]


async def test_a_body_that_is_not_utf8_is_not_sent_back_and_the_last_printed_command_drops_it(shop):
    shop.add(shop.text(label(1).decode().encode("utf-16")))
    shop.poison(2)

    async def printed():
        [group] = (await shop.cli.json("status", code=1))["groups"]
        return [with_reason(step["arguments"]) for step in choices(group["next_step"])]

    await shop.cli(*(await printed())[0], *ACCEPT_DUPLICATE)
    assert (shop.texts("labels"), shop.length()) == ([shop.text(label(2))], 1)

    await shop.cli.json(*(await printed())[-1])
    assert (shop.length("labels"), shop.length()) == (0, 0)


async def test_a_body_that_is_not_utf8_is_corrected_with_the_printed_command(shop, tmp_path):
    [name] = shop.add(shop.text(label(1).decode().encode("utf-16")))
    (body := tmp_path / "body").write_bytes(label(1))
    step = (await shop.cli.json("dead-letters", "show", name))["next_step"]

    await shop.cli.json(*(body if word == "FILE" else word for word in with_reason(step["arguments"])))

    assert (shop.texts("labels"), shop.length()) == ([shop.text(label(1))], 0)


async def test_an_edit_cannot_give_finished_work_another_key(shop, tmp_path):
    shop.poison(1, queue="labels")
    await shop.run_function()
    [name] = shop.poison(1)
    (body := tmp_path / "body").write_bytes(label(2))
    [result] = (await shop.cli.json("dead-letters", "resubmit", name, "--body", body, *WHY, code=1))["results"]
    assert ("Its key is finished" in result["detail"], shop.length("labels")) == (True, 0)


@pytest.mark.parametrize("command", ["status", "show"])
@pytest.mark.parametrize(("queue", "why"), [("ids", "depends on its id"), ("helped", "cannot be computed")])
async def test_a_copy_that_may_get_another_key_is_a_risk_whose_option_is_printed(shop, queue, why, command):
    [name] = shop.poison(1, queue=f"{queue}-poison")
    if command == "show":
        step = (await shop.cli.json("dead-letters", "show", name))["next_step"]
    else:
        [group] = (await shop.cli.json("status", code=1))["groups"]
        step = group["next_step"]

    for options in ((), ("--beyond-retention",)):
        [result] = (await shop.cli.json(*with_reason(step["arguments"]), *options, code=1))["results"]
        assert (why in result["detail"], result["risks"], shop.length(queue)) == (True, ["duplicate"], 0)

    await shop.cli.json(*with_reason(step["otherwise"]["arguments"]))
    assert (shop.length(queue), shop.length(f"{queue}-poison")) == (1, 0)


@pytest.mark.parametrize(("second", "is_offered"), [(b"{}", True), (b"\xff", False)], ids=["no key", "not UTF-8"])
async def test_status_names_the_risk_of_a_later_message_if_that_can_be_sent(shop, second, is_offered):
    shop.add(shop.text(label(1)), shop.text(second))
    [group] = (await shop.cli.json("status", code=1))["groups"]
    assert ("--accept-risk" in group["next_step"]["otherwise"]["arguments"]) == is_offered


async def test_an_old_message_needs_beyond_retention(shop):
    queue = "old"
    [name] = shop.poison(1, queue=f"{queue}-poison")
    await asyncio.sleep(1)  # A retention is rounded up to whole seconds.
    [result] = (await shop.cli.json("dead-letters", "resubmit", name, *ACCEPT_DUPLICATE, *WHY, code=1))["results"]
    assert ("Older than" in result["detail"], shop.length(queue)) == (True, 0)
    step = (await shop.cli.json("dead-letters", "show", name))["next_step"]
    assert step["arguments"][1] == "show"
    await shop.cli.json(*with_reason(step["otherwise"]["arguments"]))
    assert (shop.length(queue), shop.length(f"{queue}-poison")) == (1, 0)


async def test_a_message_that_fails_again_is_sent_only_once(shop):
    shop.poison(1)
    shop.clock_lead = timedelta()
    await asyncio.sleep(1)  # The service's times have whole seconds.

    async def fail_at_once(request, forward):
        response = await forward()
        if is_copy(request) and shop.length("labels") < 5:
            shop.poison(1)
        return response

    shop.intercept = fail_at_once
    ran = await shop.cli.json("dead-letters", "resubmit", *LABELS, *WHY)
    assert (ran["counts"], shop.length("labels"), len(shop.take(POISON))) == ({"resubmitted": 1}, 1, 1)
    assert "arrived after" in ran["notes"][0]


async def test_the_services_clock_decides_which_messages_are_new(shop):
    shop.poison(1)
    shop.clock_lead = timedelta(hours=-1)
    assert (await shop.cli.json("dead-letters", "discard", *LABELS, *WHY))["results"] == []


async def test_other_messages_stay_hidden_for_renewed_minutes_and_return_unchanged(shop, monkeypatch):
    shop.poison(*range(70))
    monkeypatch.setattr(poison_receiver, "_RENEW_AFTER", 0)
    ran = await shop.cli.json("dead-letters", "discard", *LABELS, "--message-id", "69", *WHY)
    periods = Counter(
        re.search(r"visibilitytimeout=(\d+)", each.url)[1] for each in shop.requests if each.method == "PUT"
    )
    assert (ran["counts"], periods) == ({"discarded": 1}, {"60": 32 + 64 + 69, "0": 69})
    assert shop.texts(POISON) == sorted(shop.text(label(id)) for id in range(69))


async def test_the_number_of_hidden_messages_is_limited(shop, monkeypatch):
    *_, last = shop.poison(*range(33))
    monkeypatch.setattr(poison_receiver, "MAX_LEFT", 31)
    assert "passing over 31" in (await shop.cli("dead-letters", "discard", last, *WHY)).err
    assert len(shop.take(POISON)) == 33


async def test_a_message_that_is_about_to_expire_is_not_hidden_past_its_expiry(shop):
    shop.queues.get_queue_client(POISON).send_message(shop.text(label(1)), time_to_live=59)
    await shop.cli.json("dead-letters", "resubmit", *LABELS, *WHY)
    [renewal] = [each.url for each in shop.requests if each.method == "PUT"]
    assert int(re.search(r"visibilitytimeout=(\d+)", renewal)[1]) < 59


async def test_a_discard_audits_text_that_is_not_base64(shop, tmp_path):
    [name, _] = shop.add("not <base64> é", "")
    assert (await shop.cli.json("dead-letters", "discard", *LABELS, *WHY))["counts"] == {"discarded": 2}
    await shop.cli.json("audit", "show", name, "--save-body", tmp_path / "body")
    assert ((tmp_path / "body").read_text("utf-8"), shop.length()) == ("not <base64> é", 0)


async def test_a_thousand_messages(shop):
    await asyncio.gather(*(asyncio.to_thread(shop.poison, *range(start, 1_000, 4)) for start in range(4)))
    assert (await shop.cli.json("dead-letters", "resubmit", *LABELS, *WHY))["counts"] == {"resubmitted": 1_000}
    assert len(shop.requests) < 4_200  # Four for each message, one of which reads the state of its key.
    assert (shop.texts("labels"), shop.length()) == (sorted(shop.text(label(id)) for id in range(1_000)), 0)


async def test_a_resubmission_does_not_read_its_own_audit_rows_for_each_page(shop, monkeypatch):
    monkeypatch.setattr(poison_receiver, "PAGE", 2)
    *_, last = shop.poison(*range(9))
    await shop.cli.json("dead-letters", "resubmit", last, *WHY)
    rows = []

    async def count_rows(request, forward):
        response = await forward()
        if request.method == "GET" and "OperatorActions" in request.url:
            rows.append(response.text().count('"Subjects"'))
        return response

    shop.intercept = count_rows
    await shop.cli.json("dead-letters", "resubmit", *LABELS, *WHY)
    assert rows == [1] * 4


@pytest.mark.parametrize("action", ["resubmit", "discard"])
async def test_a_kill_at_any_request_loses_nothing(shop, action):
    """After the last request that arrives, the services see nothing more of the command, not even its clean-up."""
    for arriving in count():
        ids = (f"{arriving}a", f"{arriving}b")
        names, numbers = shop.poison(*ids), count()

        async def kill(_request, forward, numbers=numbers, arriving=arriving):
            if next(numbers) >= arriving:
                raise ServiceUnavailable("Killed.")
            return await forward()

        shop.intercept, was_killed = kill, True
        with suppress(ServiceUnavailable, InvalidRequest):
            _, gaps = await shop.repair(discards=action == "discard")
            was_killed = bool(gaps.errors)
        shop.intercept = None
        shop.end_periods()
        await shop.repair(discards=action == "discard")
        assert shop.length() == 0
        if action == "resubmit":
            await shop.run_function()
            assert sorted(each for each in shop.module.printed if each in ids) == list(ids)
        else:
            kept = [(await shop.cli.json("audit", "show", name))["original"]["encoded_text"] for name in names]
            assert kept == [shop.text(label(id)) for id in ids]
        if not was_killed:
            break
    assert arriving >= 8


@pytest.mark.parametrize("action", ["resubmit", "discard"])
@pytest.mark.parametrize("takes_effect", [False, True])
async def test_after_a_lost_connection_each_outcome_is_true_or_unknown(shop, monkeypatch, action, takes_effect):
    """The connection to the queues is lost at each request in turn, before or after that request takes effect."""
    monkeypatch.setattr(poison_receiver, "PAGE", 2)
    command, done = ("dead-letters", action, *LABELS, *WHY), "resubmitted" if action == "resubmit" else "discarded"
    outcomes = set()
    for lost_at in count(1):
        ids = [f"{lost_at}{letter}" for letter in "abc"]
        texts = dict(zip(shop.poison(*ids), (shop.text(label(id)) for id in ids), strict=True))
        numbers = count()

        async def cut(request, forward, numbers=numbers, lost_at=lost_at):
            number = next(numbers) if "/labels" in request.url else -1
            if number < lost_at:
                return await forward()
            if number == lost_at and takes_effect:
                await forward()
            raise ServiceResponseError("Connection reset.")

        shop.intercept = cut
        ran = await shop.cli(*command, "--json")
        shop.intercept = None
        shop.end_periods()

        sent = [message.content for message in shop.queues.get_queue_client("labels").peek_messages(32)]
        left = [message.content for message in shop.queues.get_queue_client(POISON).peek_messages(32)]
        printed = {result["name"]: result["outcome"] for result in ran.json.get("results", ())}
        audited = {entry.subject: entry.outcome.partition(":")[0] for entry in await find_actions(shop.services)}
        for name, text in texts.items():
            is_changed = text in sent if action == "resubmit" else text not in left
            assert printed.get(name) in ((done, "unknown") if is_changed else (None, "unavailable", "unknown"))
            assert audited.get(name) in (("succeeded", "unknown") if is_changed else (None, "failed", "unknown"))
        outcomes |= set(printed.values())

        await shop.cli.json(*command)
        await shop.run_function()
        assert shop.length() == 0
        assert sorted(id for id in shop.module.printed if id in ids) == (ids if action == "resubmit" else [])
        if ran.code == 0:
            break
        assert ran.code == 3
    assert outcomes == {done, "unknown", *(["unavailable"] if action == "resubmit" else [])}


async def test_a_message_whose_key_is_its_id_is_not_sent_again_after_an_interruption(shop):
    shop.poison(1, queue="ids-poison")
    command = "dead-letters", "resubmit", "--consumer", "ids-poison", *ACCEPT_DUPLICATE, *WHY

    async def lose_removal(request, forward):
        if request.method == "DELETE":
            raise ServiceResponseError("Connection reset.")
        return await forward()

    shop.intercept = lose_removal
    assert (await shop.cli.json(*command, code=3))["counts"] == {"resubmitted": 1}
    shop.intercept = None

    [result] = (await shop.cli.json(*command, code=1))["results"]
    assert (result["risks"], shop.length("ids")) == (["repeated-call"], 1)

    await shop.cli.json(*command, "--accept-risk", "repeated-call")
    assert (shop.length("ids"), shop.length("ids-poison")) == (2, 0)


@pytest.mark.parametrize("first_discards", [False, True])
async def test_an_operator_who_takes_over_at_any_request_is_told_what_happened(shop, first_discards):
    """The first command pauses for over a minute, and a second one does the opposite meanwhile."""
    outcomes = set()
    for pause_at in count():
        shop.poison(pause_at)
        numbers, second = count(), []

        async def pause(_request, forward, numbers=numbers, second=second, pause_at=pause_at):
            if next(numbers) == pause_at:
                shop.intercept = None
                shop.end_periods()
                second.append(await shop.repair(discards=not first_discards))
            return await forward()

        shop.intercept = pause
        first = await shop.repair(discards=first_discards)
        if not second:
            break
        copies = len(shop.take("labels"))
        results = [*first[0], *second[0][0]]
        assert [each.outcome for each in results].count("resubmitted") == copies
        assert (shop.length(), any(each.outcome.removes for each in results)) == (0, True)
        if copies and any(each.outcome == "discarded" for each in results):
            [discarded], discarding = second[0]
            assert all("runs regardless" in text for text in (discarded.detail, *discarding.notes))
            assert "A discard by another command does not undo that" in str(*first[1].errors)
        if tuple(each.outcome for each in results) == ("unknown", "resubmitted"):
            assert "was not discarded" in str(*first[1].errors)
        outcomes.add(tuple(map(str, (each.outcome for each in results))))
    overlaps = [("unavailable", "discarded"), ("resubmitted", "discarded")]
    assert outcomes >= set([("unknown", "resubmitted")] if first_discards else overlaps)


async def test_messages_that_another_command_hides_are_counted_and_need_attention(shop):
    [name] = shop.poison(1)
    shop.queues.get_queue_client(POISON).receive_message(visibility_timeout=600)
    [group] = (await shop.cli.json("status", code=1))["groups"]
    assert group["count"] == (await shop.cli.json("dead-letters", "list", *LABELS))["count"] == 1
    assert "1 hidden message" in (await shop.cli.json("dead-letters", "resubmit", *LABELS, *WHY, code=1))["notes"][0]
    assert (await shop.cli.json("dead-letters", "discard", name, *WHY, code=1))["counts"] == {"unavailable": 1}


async def test_a_hidden_message_whose_discard_was_interrupted_is_not_called_finished(shop):
    [name] = shop.poison(1)

    async def lose_removal(request, forward):
        if request.method == "DELETE":
            raise ServiceResponseError("Connection reset.")
        return await forward()

    shop.intercept = lose_removal
    assert (await shop.cli.json("dead-letters", "discard", name, *WHY, code=3))["counts"] == {"unknown": 1}
    shop.intercept = None
    shop.end_periods()
    shop.queues.get_queue_client(POISON).receive_message(visibility_timeout=600)

    for options in (["--dry-run"], WHY):
        assert (await shop.cli.json("dead-letters", "discard", name, *options, code=1))["counts"] == {"unavailable": 1}


async def test_the_console_resubmits_only_the_messages_of_its_preview(shop):
    shop.poison(1, 2)
    async with console_for(shop.services) as console:
        preview = await console.submit(await console.get("/"), "Resubmit…")
        shop.poison(3)
        await console.submit(preview, "Confirm", why="Fixed.")

    assert shop.texts("labels") == sorted(shop.text(label(id)) for id in (1, 2))
    assert shop.length() == 1


async def test_the_console_says_that_it_covers_only_the_first_messages(shop):
    shop.poison(*range(33))
    async with console_for(shop.services) as console:
        preview = await console.submit(await console.get(f"/dead-letters?consumer={POISON}"), "Discard all 32")
        assert "Only the first 32 of the 33 messages" in preview
        await console.submit(preview, "Confirm", why="Obsolete.")

    assert (shop.length(), shop.length("labels")) == (1, 0)


async def test_the_console_replaces_the_body_of_a_poison_message(shop):
    corrected = b'{"id": "1", "to": "Ann"}'
    [name] = shop.poison(1)
    async with console_for(shop.services) as console:
        editor = await console.get(f"/dead-letters/one?name={name}&body=yes")
        preview = await console.submit(editor, "Resubmit…", body=corrected.decode())
        await console.submit(preview, "Confirm", why="Corrected.")

    assert (shop.texts("labels"), shop.length()) == ([shop.text(corrected)], 0)


async def test_the_console_needs_a_tick_for_the_risk_of_a_poison_message(shop):
    shop.poison(1, queue="ids-poison")
    async with console_for(shop.services) as console:
        skipped = await console.submit(await console.get("/dead-letters?consumer=ids-poison"), "Resubmit all")
        assert ">Confirm<" not in skipped
        accepted = await console.submit(skipped, "Preview again", accept=["duplicate"])
        await console.submit(accepted, "Confirm", why="It has not run.")

    assert (shop.length("ids-poison"), shop.length("ids")) == (0, 1)
