"""Follows both variants of "Back-fill a new subscriber" in docs/changes.md under `dev`."""

import os
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta

from tests.docs.pages import TUTORIAL, files_of, path_of, source_of
from tests.support.dev import ROOT, TIMEOUT_SECONDS, run, running_dev
from tests.support.machine import write_script
from tests.support.waiting import wait_until

PAGE = "changes.md"
SECTION = path_of(PAGE).read_text().partition("## Back-fill a new subscriber")[2].partition("\n## ")[0]
[SUBSCRIBER] = re.findall(r"```python\n(.*?)```", SECTION, re.DOTALL)
FROM_OUTBOX, FROM_DOCUMENTS = re.findall(r"```sh\n(.*?)```", SECTION, re.DOTALL)
RECIPES = {"export": FROM_OUTBOX, "rebuild": FROM_DOCUMENTS}
"""Each recipe gets its own copy of the guide's subscriber, under this name."""
PUBLISHER = """

@app.on_queue("changes", container=customers, partition="customer_id", publishes=[events])
async def change_total(order: Order, work: UnitOfWork) -> None:
    total = await work.get("total") or {"id": "total", "cents": 0, "revision": 0}
    changed = {"cents": total["cents"] + order.cents, "revision": total["revision"] + 1}
    work.upsert(total | changed)
    work.publish(events.message({"customer_id": order.customer_id, **changed}, subject="TotalChanged"))


"""


def renamed(text, name):
    return text.replace("report", name).replace("events.jsonl", f"{name}.jsonl")


class Shop:
    """The tutorial's app, whose subscription `statistics` counts every event in a document `refunds`."""

    def __init__(self, folder):
        self.folder = folder
        write_script(folder / ".bin/python", f'exec "{sys.executable}" "$@"')
        write_script(folder / ".bin/idempotent-consumers", 'exec python -m shared.cli "$@"')
        (folder / "rebuild_events.py").write_text(files_of(PAGE)["rebuild_events"])
        shutil.copy(ROOT / "host.json", folder)

    def declare(self, *subscribers):
        tutorial = source_of(TUTORIAL).replace("count_refund(message: Refund", "count_refund(message: dict")
        (self.folder / "function_app.py").write_text(tutorial + PUBLISHER + "".join(subscribers))

    def change(self, customer, cents):
        order = {"order_id": "unused", "customer_id": customer, "cents": cents}
        run(self.folder, "send", "changes", "--wait", "0", body=order)

    def values(self, container, id, field):
        rows = run(self.folder, "documents", "list", container)["documents"]
        return {row["partition"]: row["document"][field] for row in rows if row["id"] == id}

    def totals(self):
        """Return each new subscriber's totals by customer."""
        return [self.values(f"total-{name}s", name, "cents") for name in RECIPES]

    def counted_events(self):
        return self.values("customers", "refunds", "count")

    def paste(self, recipe):
        yesterday = f"{datetime.now(UTC) - timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}"
        path = os.pathsep.join([str(self.folder / ".bin"), os.environ["PATH"]])
        return subprocess.run(  # noqa: S603 - the commands come from this project's documentation
            ["/bin/sh", "-c", re.sub(r"(?<=--since )\S+", yesterday, recipe)],
            cwd=self.folder,
            env=os.environ | {"PATH": path, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.DEVNULL,
            timeout=TIMEOUT_SECONDS,
        )


def test_each_new_subscriber_gets_every_total_and_the_old_one_gets_no_copy(tmp_path):
    shop = Shop(tmp_path)
    shop.declare()
    run(tmp_path, "topology")

    with running_dev(tmp_path) as dev:
        dev.until("Ready")
        for customer, cents in [("ann", 100), ("ann", 20), ("bob", 7), ("cat", 3_000)]:
            shop.change(customer, cents)
        wait_until(lambda: shop.counted_events() == {"ann": 2, "bob": 1, "cat": 1})

        shop.declare(*(renamed(SUBSCRIBER, name) for name in RECIPES))
        dev.until("Reloading")
        dev.until("Ready")
        shop.change("bob", 50)
        wait_until(lambda: shop.totals() == [{"bob": 57}] * 2)

        # A further change arrives live after the files are written, and before they are replayed.
        steps = [renamed(recipe, name).rpartition("&&") for name, recipe in RECIPES.items()]
        for preparation, _, _ in steps:
            shop.paste(preparation).check_returncode()
        shop.change("cat", 400)
        wait_until(lambda: shop.totals() == [{"bob": 57, "cat": 3_400}] * 2)
        for _, _, replay in steps:
            shop.paste(replay).check_returncode()

        assert shop.totals() == [{"ann": 120, "bob": 57, "cat": 3_400}] * 2
        wait_until(lambda: shop.counted_events() == {"ann": 2, "bob": 2, "cat": 2})
        assert run(tmp_path, "status")["groups"] == []


def test_an_incomplete_list_is_not_replayed(tmp_path):
    shop = Shop(tmp_path)
    listing = '{"complete": false, "documents": []}'
    write_script(tmp_path / ".bin/idempotent-consumers", f"echo \"$1\" >> calls.txt; echo '{listing}'")

    assert shop.paste(FROM_DOCUMENTS).returncode == 1
    assert (tmp_path / "calls.txt").read_text().split() == ["documents"]
