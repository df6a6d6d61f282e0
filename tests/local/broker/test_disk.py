"""The law of a broker's file: a restart changes nothing that a client can see, except that it ends the locks."""

import random
import sqlite3
from contextlib import closing
from copy import copy
from dataclasses import replace

import pytest

from local.amqp import Message
from local.broker import Disk
from local.event_hubs.hub import EventHub, Publication
from local.service_bus.encoding import SCHEDULED_TIME
from local.service_bus.queue import Queue
from local.service_bus.reasons import Reason
from local.service_bus.stored import MessageState, Submission
from local.service_bus.topic import Topic
from local.service_bus.topology import parse_topology

from ..event_hubs import builders as hubs
from ..service_bus.builders import SETTINGS, a_submission, an_encoded_message, still_clock

ENTRANCE = {"defaultMessageTimeToLive": "PT1H", "duplicateDetectionHistoryTimeWindow": "PT10M"}
TOPOLOGY = parse_topology(
    {
        "queues": {
            "Plain": ENTRANCE | {"maxDeliveryCount": 3},
            "ordered": ENTRANCE | {"maxDeliveryCount": 3, "requiresSession": True},
        },
        "topics": {"news": ENTRANCE | {"subscriptions": {"first": {"maxDeliveryCount": 2}, "second": {}}}},
    }
)


class Bus:
    def __init__(self, clock, disk):
        self.clock = clock
        self.disk = disk
        plain, ordered = (Queue(settings, clock, disk=disk) for settings in TOPOLOGY.queues.values())
        topic = Topic(TOPOLOGY.topics["news"], clock, disk)
        self.destinations = [plain, ordered, topic]
        self.queues = [plain, ordered, *(subscription.queue for subscription in topic.subscriptions.values())]
        self.queues += [queue.dead_letter_queue for queue in self.queues]

    def act(self, draw):
        match draw.choice(["send", "send", "receive", "receive", "receive", "cancel", "take deferred"]):
            case "send":
                return draw.choice(self.destinations).send([self._submission(draw) for _ in range(draw.randint(1, 3))])
            case "receive":
                return self._receive(draw.choice(self.queues), draw)
            case "cancel":
                destination = draw.choice(self.destinations)
                destination.catch_up()
                numbers = sorted(message.sequence_number for message in destination.entrance.scheduled)
                return destination.cancel_scheduled(numbers[:1])
            case "take deferred":
                queue = self.queues[0]
                numbers = [each.sequence_number for each in queue.peek(0, 999) if each.state is MessageState.DEFERRED]
                return [each.message_id for each in queue.receive_deferred(numbers[:1], lock=False)]

    def _submission(self, draw):
        id = str(draw.randrange(40))
        due = draw.choice([None, None, self.clock.now_ms() + draw.randrange(1, 900_000)])
        encoded = an_encoded_message(id, body=draw.randbytes(9), annotations={SCHEDULED_TIME: due} if due else {})
        return Submission(Message.parse(encoded), id, draw.choice([None, 200_000]), due, draw.choice("ab"))

    def _receive(self, queue, draw):
        session = queue.sessions.accept(draw.choice("ab")) if queue.sessions else None
        state = session and queue.sessions.state(session.session_id)
        if message := queue.lock_next(session):
            token = message.lock_token
            changes = {"note": draw.choice([1, 2**40, 0.5, "é", b"\xff", True, None])}
            settlements = [
                lambda: queue.complete(token),
                lambda: queue.release(token),
                lambda: queue.abandon(token, changes),
                lambda: queue.defer(token, changes),
                lambda: queue.dead_letter(token, Reason("Bad", "It is bad."), changes),
            ]
            draw.choice(settlements if queue.dead_letter_queue else settlements[:-1])()
        if session:
            queue.sessions.set_state(session.session_id, draw.choice([None, draw.randbytes(3)]), self.clock.now_ms())
            queue.sessions.close(session)
        return state, message and message.message_id

    def contents(self):
        return [[replace(each, locked_until_ms=None) for each in queue.peek(0, 999)] for queue in self.queues]


class Hub:
    def __init__(self, clock, disk):
        self.disk = disk
        self.hub = EventHub(hubs.SETTINGS, clock, disk)

    def act(self, draw):
        content = Message.parse(hubs.an_encoded_event(draw.randbytes(9)))
        return self.hub.publish(Publication([content], [draw.randrange(50, 99)], [draw.choice("abc")]), None)

    def contents(self):
        partitions = self.hub.partitions.values()
        return self.hub.created_at_ms, [(partition.state(), hubs.read_all(partition)) for partition in partitions]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", [Bus, Hub])
def test_a_broker_that_restarts_behaves_like_one_that_does_not(tmp_path, kind, seed):
    draw = random.Random(seed)  # noqa: S311
    clock = still_clock()
    steady = kind(clock, Disk())
    restarted = kind(clock, Disk(tmp_path / "kept.sqlite"))

    for _ in range(200):
        assert restarted.act(copy(draw)) == steady.act(draw)
        restarted.disk.commit()
        expires_all = draw.random() < 0.02
        clock.advance(3600 if expires_all else draw.choice([0, 0, 0, 0, 1, 20, 100]))
        if expires_all:
            assert restarted.contents() == steady.contents()
        if expires_all or draw.random() < 0.2:
            restarted.disk.close()
            restarted = kind(clock, Disk(tmp_path / "kept.sqlite"))
        assert restarted.contents() == steady.contents()
    restarted.disk.close()


@pytest.fixture
def file(tmp_path):
    """It has a queue with a locked message, one that has a session, and a scheduled one."""
    clock = still_clock()
    due = clock.now_ms() + 1000
    later = Submission(Message(annotations={SCHEDULED_TIME: due}), "later", scheduled_for_ms=due)
    with closing(Disk(tmp_path / "kept.sqlite")) as disk:
        queue = Queue(SETTINGS, clock, disk=disk)
        queue.send([a_submission("locked"), a_submission("in-session", session_id="s"), later])
        queue.lock_next()
    return tmp_path / "kept.sqlite"


def test_a_locked_message_returns_at_once_and_its_delivery_does_not_count(file):
    with closing(Disk(file)) as disk:
        message = Queue(SETTINGS, still_clock(), disk=disk).lock_next()

    assert (message.message_id, message.delivery_count) == ("locked", 0)


def test_a_queue_that_now_has_sessions_dead_letters_the_messages_without_one(file):
    clock = still_clock()
    with closing(Disk(file)) as disk:
        queue = Queue(replace(SETTINGS, requires_session=True), clock, disk=disk)
        clock.advance(1)

        assert [message.message_id for message in queue.peek(0, 9)] == ["in-session"]
        assert [message.message_id for message in queue.dead_letter_queue.peek(0, 9)] == ["locked", "later"]


def test_the_messages_of_a_removed_queue_are_counted_and_return_with_it(file):
    with closing(Disk(file)) as disk:
        assert disk.left_behind() == {"orders": 3}
    with closing(Disk(file)) as disk:
        Topic(replace(TOPOLOGY.topics["news"], name="orders"), still_clock(), disk)
        assert disk.left_behind() == {"orders": 2}
    with closing(Disk(file)) as disk:
        assert len(Queue(SETTINGS, still_clock(), disk=disk).peek(0, 9)) == 3
        assert disk.left_behind() == {}


@pytest.mark.parametrize(
    ("statement", "cause"),
    [
        ("PRAGMA user_version=2", "a later release"),
        ("UPDATE kept SET value = x'ff' WHERE kind = 'messages'", "a record of orders is damaged"),
        ("UPDATE kept SET value = x'45' WHERE kind = 'scheduled'", "a record of orders is damaged"),
    ],
)
def test_a_file_that_cannot_be_read_is_refused(file, statement, cause):
    with closing(sqlite3.connect(file)) as database, database:
        database.execute(statement)

    with pytest.raises(sqlite3.DatabaseError, match=cause), closing(Disk(file)) as disk:
        Queue(SETTINGS, still_clock(), disk=disk)


def test_a_commit_writes_only_what_has_changed_however_many_messages_wait(tmp_path):
    with closing(Disk(tmp_path / "kept.sqlite")) as disk:
        queue = Queue(SETTINGS, still_clock(), disk=disk)
        queue.send([a_submission(str(number)) for number in range(500)])
        disk.commit()
        statements = []
        disk._database.set_trace_callback(lambda statement: statements.append(statement.split()[0]))

        token = queue.lock_next().lock_token
        disk.commit()
        queue.complete(token)
        disk.commit()

    assert statements == ["BEGIN", "DELETE", "COMMIT"]
