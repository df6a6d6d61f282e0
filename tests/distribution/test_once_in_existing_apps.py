"""Three apps in the usual style gain protection by changing at most five lines, and run from the wheel under `dev`."""

import difflib
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from .existing import running

_PLAIN = {"IdempotentApp()": "func.FunctionApp()", "IdempotentBlueprint()": "func.Blueprint()"}


def protected(function, decorator):
    def edit(source):
        result = source.replace(f"def {function}(", f"{decorator}\ndef {function}(")
        plain = [line for line in source.splitlines() if "idempotent_consumers" not in line]
        for ours, theirs in _PLAIN.items():
            plain = [line.replace(ours, theirs) for line in plain]
        assert sum(line.startswith("+ ") for line in difflib.ndiff(plain, result.splitlines())) == 3
        return result

    return edit


def mail(folder, environment):
    once = '@app.once("send-invoice", identity=lambda message: message.get_json()["invoiceId"], in_doubt="repeat")'
    with running("mail", folder, environment, protected("send_invoice", once)) as app:
        app.send("invoices --times 3", {"invoiceId": "a"})
        app.dev.until(r"(?s)(send_invoice: succeeded.*){3}")
        app.send_and_kill_worker("invoices", {"invoiceId": "b"})
        app.send("invoices", {"invoiceId": "b"})
        app.dev.until(r"(?s)(send_invoice: succeeded.*){2}")
        assert [each["invoice"] for each in app.lines("mail.jsonl")] == ["a", "b"]
        assert "processed" in app.terminal.run("idempotent-consumers explain b")

        app.send("invoices", {"customer": "c"})
        app.dev.until("send_invoice: succeeded")
        assert "send-invoice: 1 × NoStableKey" in app.terminal.run("idempotent-consumers status", 1)
        (app.folder / "fixed.json").write_text('{"invoiceId": "c"}')
        app.terminal.run("idempotent-consumers parked resubmit --consumer send-invoice --body fixed.json --why test")
        app.dev.until("send_invoice: succeeded")
        assert app.lines("mail.jsonl")[-1]["invoice"] == "c"
        app.terminal.run("idempotent-consumers status")


def ledger(folder, environment):
    once = '@blueprint.once("book", identity=lambda message: message.message_id, in_doubt="repeat")'
    with running("ledger", folder, environment, protected("book", once)) as app:
        app.send("deposits --id a --times 2", {"cents": 5})
        app.dev.until(r"(?s)(archived: booked a.*){2}")  # A copy sets the output binding again.
        app.send_and_kill_worker("book --id b", {"cents": 7})
        app.dev.until("book failed: the worker died")
        app.dev.until("archived: booked b")
        with closing(sqlite3.connect(app.folder / "ledger.db")) as database:
            assert database.execute("SELECT * FROM deposits").fetchall() == [("a", 5), ("b", 7)]


def readings(folder, environment):
    identity = 'lambda event: __import__("json").loads(event.get_body())["id"]'
    once = f'@app.once("save-reading", identity={identity}, fingerprint="content", in_doubt="repeat")'
    with running("readings", folder, environment, protected("save", once)) as app:
        app.send("readings --partition-key d --times 3", {"id": "a"})
        app.dev.until(r'(?s)(duplicate "a".*){2}store_readings: succeeded')
        app.send_and_kill_worker("readings --partition-key d --times 2", {"id": "b"})
        app.dev.until('duplicate "b"')
        assert app.lines("readings.jsonl") == [{"id": "a"}, {"id": "b"}]


def test_three_apps_do_their_work_once_under_duplicates_and_a_killed_worker(environment, tmp_path):
    """The apps run side by side, because a crashed worker's claim takes 90 seconds to expire."""
    with ThreadPoolExecutor() as threads:
        for each in [threads.submit(app, tmp_path / app.__name__, environment) for app in (mail, ledger, readings)]:
            each.result()
