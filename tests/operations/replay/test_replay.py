"""Tests that a replay skips processed messages, processes the others, and resumes from its progress file (journal)."""

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO

import pytest

from shared.app import Runtime
from shared.idempotency import (
    Delivery,
    IdempotentConsumer,
    InboxMarker,
    Malformed,
    RetentionWindow,
    TransientFailure,
)
from shared.operations.errors import InvalidRequest
from shared.operations.replay.files import files_at
from shared.operations.replay.journal import Journal
from shared.operations.replay.lines import LineReader
from shared.operations.replay.records import Damaged, Record
from shared.operations.replay.replay import Replay, Stopped, comparing
from shared.operations.replay.report import Report
from shared.stores.memory import MemoryStore
from tests.support.clock import ManualClock
from tests.support.consumers import build_consumer, changed_consumer
from tests.support.faulty_store import FaultyStore
from tests.support.hotel import app


class Shop:
    """The test setup: a folder of JSON Lines files to replay, and a consumer whose store records every call."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.clock = ManualClock()
        self.store = FaultyStore(MemoryStore("shelf", clock=self.clock))
        self.progress: list[tuple[int, int]] = []

    def write(self, name: str, *messages: tuple[str | None, Any], at: str = "2026-01-31T11:00:00Z") -> None:
        lines = [json.dumps({"messageId": id, "body": body, "enqueuedAt": at}) for id, body in messages]
        (self.folder / name).write_text("\n".join([*lines, ""]))

    def consumer(self) -> IdempotentConsumer[Any]:
        def parse(delivery: Delivery) -> Any:
            if delivery.body == b"0":
                raise Malformed("nothing")
            return json.loads(delivery.body)

        async def handle(message: Any, work: Any) -> None:
            work.create({"id": f"d{message}"})

        return build_consumer(
            name="keep",
            parse=parse,
            partition=lambda _: "1",
            handler=handle,
            store=self.store,
            placement=InboxMarker(RetentionWindow(86_400)),
            clock=self.clock,
        )

    async def replay(self, journal: Path | None = None, **options: bool) -> Report:
        replay = Replay(
            self.consumer(),
            lambda _: LineReader("queue", 2**20),
            Journal(journal, "keep", dry_run=options.get("dry_run", False)),
            **options,
        )
        files = [file for file in files_at(self.folder) if file.name.endswith(".jsonl")]
        return await replay.run(files, lambda size, messages: self.progress.append((size, messages)))


@pytest.fixture
def shop(tmp_path: Path) -> Shop:
    return Shop(tmp_path)


async def test_missing_messages_are_processed_and_the_others_are_counted(shop: Shop) -> None:
    """In a second replay, the processed messages are duplicates and the invalid ones fail again."""
    shop.write("a.jsonl", ("1", 1), ("2", 2), ("1", 1), ("1", 9), (None, 3), ("4", 0))
    first = await shop.replay()
    assert (first.processed, first.duplicates, first.mismatches) == (2, 1, 1)
    assert first.rejected == {"NoStableKey": 1, "Malformed": 1}
    assert not first.is_clean
    again = await shop.replay()
    assert (again.processed, again.duplicates, again.mismatches, again.read) == (0, 3, 1, 6)


async def test_an_event_that_only_waited_is_not_listed_as_failed(shop: Shop) -> None:
    shop.write("a.jsonl", ("1", {"shelf": "a"}), ("2", {}), ("3", {"shelf": "b"}))
    consumer = changed_consumer(shop.consumer(), stream=True, partition=lambda event: json.loads(event.body)["shelf"])
    replay = Replay(consumer, lambda _: LineReader("hub", 2**20), Journal(None, "keep", dry_run=False))

    with pytest.raises(Stopped):
        await replay.run(list(files_at(shop.folder)), lambda *_: None)
    assert [failure.reason for failure in replay.failures.listed] == ["Failed", "Unfinished"]


async def test_a_dry_run_writes_nothing(shop: Shop) -> None:
    """A dry run counts the unprocessed messages, and those with the id of a processed message but other content."""
    shop.write("a.jsonl", ("1", 1))
    await shop.replay()
    shop.write("a.jsonl", ("1", 1), ("2", 2), ("1", 9), ("4", 0))
    shop.store.calls.clear()
    report = await shop.replay(dry_run=True)
    assert (report.duplicates, report.missing, report.mismatches, report.rejected) == (1, 1, 1, {"Malformed": 1})
    assert "commit" not in shop.store.calls
    assert (await shop.replay()).processed == 1


async def test_a_replay_resumes_from_its_journal_after_an_outage(shop: Shop, tmp_path: Path) -> None:
    """The second run skips the messages that the first run finished, but still counts them in its report."""
    journal = tmp_path / "journal"
    shop.write("a.jsonl", *((str(n), n) for n in range(1, 251)))
    shop.store.on_commit = [*[_succeed] * 3, *[TransientFailure("503")] * 999]
    with pytest.raises(TransientFailure):
        await shop.replay(journal)
    shop.store.on_commit = []
    journal.write_text(journal.read_text() + '{"file": "cut o')
    shop.progress.clear()
    report = await shop.replay(journal)
    assert report.processed + report.duplicates == 250
    assert sum(messages for _, messages in shop.progress) < 250
    assert await shop.replay(journal) == report
    with pytest.raises(InvalidRequest, match="journal of a replay"):
        await shop.replay(journal, dry_run=True)


async def test_a_journal_notices_other_content(shop, tmp_path):
    for number in (1, 2):
        shop.write("a.jsonl", (str(number), number))
        assert await shop.replay(tmp_path / "journal") == Report(processed=1)
        assert await shop.store.read("1", f"d{number}")


async def test_a_resumed_replay_reads_only_appended_and_unfinished_entries(shop, tmp_path):
    shop.write("a.jsonl", ("1", 1), ("bad", 0))
    shop.write("old.jsonl", ("3", 3), at="2020-01-01T00:00:00Z")
    await shop.replay(tmp_path / "journal")
    shop.write("a.jsonl", ("1", 1), ("bad", 0), ("2", 2))
    assert await shop.replay(tmp_path / "journal", past_retention=True) == Report(
        processed=3, rejected={"Malformed": 1}
    )


@pytest.mark.parametrize("changed", [False, True])
async def test_a_journal_without_digests_applies_to_unchanged_files(shop, tmp_path, changed):
    shop.write("a.jsonl", ("1", 1), ("2", 2))
    line = {"file": (tmp_path / "a.jsonl").as_posix(), "entries": 1, "report": {"processed": 1}}
    (journal := tmp_path / "journal").write_text(f'{{"consumer": "keep", "dryRun": false}}\n{json.dumps(line)}\n')
    if changed:
        os.utime(journal, (1, 1))
    Journal(journal, "keep", dry_run=False)  # simulates a replay that opens the progress file and then stops
    assert await shop.replay(journal) == Report(processed=2)
    assert bool(await shop.store.read("1", "d1")) == changed


async def _succeed() -> None:
    """Do nothing. As an entry in `on_commit`, this lets one commit succeed."""


async def test_messages_older_than_the_retention_are_skipped_unless_requested(shop: Shop) -> None:
    """The deduplication markers of old messages may have expired, so a replay could process those messages twice."""
    shop.write("a.jsonl", ("1", 1), at="2026-01-30T11:59:59Z")
    shop.write("b.jsonl", ("2", 2), at="2026-01-30T12:00:01Z")
    report = await shop.replay()
    assert (report.processed, report.too_old, report.is_clean) == (1, 1, False)
    assert (await shop.replay(past_retention=True)).processed == 1


async def test_a_damaged_file_is_processed_up_to_the_damage_and_does_not_stop_the_replay(shop: Shop) -> None:
    shop.write("a.jsonl", ("1", 1))
    shop.write("b.jsonl", ("2", 2))

    def read_until_damage(name: str) -> Callable[[str, BinaryIO], Iterator[Record]]:
        def read(name: str, file: BinaryIO) -> Iterator[Record]:
            yield from LineReader("queue", 2**20)(name, file)
            if name.endswith("a.jsonl"):
                raise Damaged("cut off")

        return read

    replay = Replay(shop.consumer(), read_until_damage, Journal(None, "keep", dry_run=False))
    report = await replay.run(files_at(shop.folder), lambda size, messages: None)
    assert (report.processed, report.damaged, report.is_clean) == (2, 1, False)


async def test_progress_adds_up_to_the_total_size_and_message_count(shop: Shop) -> None:
    shop.write("a.jsonl", *((str(n), n) for n in range(1, 151)))
    shop.write("b.jsonl")
    await shop.replay()
    assert sum(size for size, _ in shop.progress) == sum(file.size for file in files_at(shop.folder))
    assert sum(messages for _, messages in shop.progress) == 150


def test_a_dry_run_is_refused_for_a_latest_state_consumer() -> None:
    """A dry run needs deduplication markers. A consumer that keeps only each entity's newest state writes none."""
    with pytest.raises(InvalidRequest, match="rates"):
        comparing(Runtime(app, {}).consumers["rates/$Default"].consumer)
