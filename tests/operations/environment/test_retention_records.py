"""After a retention is raised, the commands judge a message's age by the retention that its marker had."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from shared.app import IdempotentApp
from shared.idempotency import Delivery, State
from shared.operations.environment.services import Services
from shared.operations.environment.target import Target
from shared.operations.errors import InvalidRequest
from shared.operations.failed_messages.copies.prediction import Advice, predict
from shared.operations.failed_messages.model import FailedMessage
from shared.operations.failed_messages.once.dead_letters import refusal_if_expired
from shared.operations.project.topology_file import plan_update
from shared.operations.replay.files import files_at
from shared.operations.replay.journal import Journal
from shared.operations.replay.lines import LineReader
from shared.operations.replay.replay import Replay
from shared.stores.memory import MemoryStore
from tests.support.consumers import changed_consumer


class Project:
    def __init__(self, folder):
        self.folder = folder
        self.file = folder / "topology.json"
        self.file.write_text("{}")

    def app(self, days, **options):
        app = IdempotentApp(database="gym", topology=self.file)
        members = {"container": app.container("members", partition_key="/club"), "partition": "club"}
        retention = {"retention": timedelta(days=days)} if days else {}

        @app.on_queue("visits", **members, **retention, **options)
        async def visit(message: dict, work): ...

        @app.on_queue("fees", **members)
        async def fee(message: dict, work): ...

        @app.on_queue("plans", latest_state=True, **members)
        def plan(message: dict) -> State: ...

        @app.once("greet", identity=str, fingerprint="content", in_doubt="repeat", **retention)
        def greet(id): ...

        return app

    def record(self, *retentions):
        """Run `topology` for each retention in turn. None is the default."""
        for days in retentions:
            update = plan_update(self.app(days), self.folder)
            update.write()
        return update.key_updates

    def edit(self, records):
        content = json.loads(self.file.read_text())
        content["deployment"]["markerRetention"] = records
        self.file.write_text(json.dumps(content))

    @property
    def records(self):
        return json.loads(self.file.read_text())["deployment"].get("markerRetention")

    async def accepts(self, days, *, age):
        """Return whether `replay`, `resubmit` and the resubmission to `once` each take a message of this age."""
        services = Services.of(self.app(days), Target("the test", {}))
        reader = changed_consumer(services.consumers["visits"].consumer, store=MemoryStore("club"))
        sent_at = datetime.now(UTC) - timedelta(days=age)

        entry = {"messageId": "v1", "body": {"club": "north"}, "enqueuedAt": sent_at.isoformat()}
        (archive := self.folder / "archive.jsonl").write_text(json.dumps(entry))
        replay = Replay(reader, lambda _: LineReader("visits", 2**20), Journal(None, "visits", dry_run=False))
        report = await replay.run(files_at(archive), lambda *_: None)

        delivery = Delivery(source="visits", message_id="v2", body=b'{"club": "north"}', enqueued_at=sent_at)
        [prediction] = await predict(reader, [[delivery]])

        names = {"name": "greet:1", "consumer": "greet", "source": "greetings", "message_id": "g1"}
        failed = FailedMessage(**names, reason="Failed", description="", since=sent_at, body_bytes=1)
        refusal = refusal_if_expired(services, "greet", failed)

        await services.close()
        return [bool(report.processed), prediction.advice is Advice.SEND, refusal is None]


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.mark.parametrize(
    ("recorded", "age", "is_accepted"),
    [
        ([None, 90], 27, True),
        ([None, 90], 29, False),
        ([None], 29, False),
        ([90], 80, True),
        ([40, 60, 90], 39, True),
        ([40, 60, 90], 41, False),
        ([90, 40, 90], 41, False),
    ],
)
async def test_the_shortest_retention_decides(project, recorded, age, is_accepted):
    project.record(*recorded)
    assert await project.accepts(90, age=age) == [is_accepted] * 3


async def test_the_default_retention_needs_no_record(project):
    project.record(None, 90, None)
    assert project.records is None


async def test_a_retention_that_was_never_shorter_has_no_earlier_one(project):
    project.record(90)
    assert project.records == {"visits": {"current": "P90D"}, "greet": {"current": "P90D"}}


@pytest.mark.parametrize(
    ("options", "accept_keys", "is_recorded"),
    [({}, False, True), ({"identity": "visit"}, False, False), ({"identity": "visit"}, True, True)],
)
async def test_a_retention_is_not_recorded_until_a_change_of_keys_is_accepted(
    project, options, accept_keys, is_recorded
):
    project.record(None)

    plan_update(project.app(90, **options), project.folder, accept_keys=accept_keys).write()

    assert bool(project.records) is is_recorded


async def test_a_raised_retention_makes_the_file_out_of_date_once(project):
    assert sorted(project.record(None, 90)) == [
        f"record the marker retention of {name}" for name in ("greet", "visits")
    ]
    assert project.record(90) == []
    assert project.records["visits"] == {"current": "P90D", "earlier": "P28D"}


async def test_a_deleted_earlier_retention_stays_deleted(project):
    project.record(None, 90)
    project.edit({name: {"current": "P90D"} for name in project.records})

    assert project.record(90) == []
    assert await project.accepts(90, age=80) == [True] * 3


async def test_a_damaged_record_is_refused_by_topology_and_makes_every_message_old(project):
    project.record(90)
    project.edit({"visits": {"current": 90}})

    with pytest.raises(InvalidRequest, match=r"markerRetention\.visits\.current"):
        project.record(90)
    assert await project.accepts(90, age=1) == [False] * 3
