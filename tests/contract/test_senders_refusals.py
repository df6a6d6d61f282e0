"""What a broker's answer means: for good, perhaps not for good, or nothing but bad luck."""

from dataclasses import dataclass

import pytest
from azure.core.credentials import AccessToken

from shared.idempotency import Destination, DestinationKind, SendRefusal, TransientFailure
from shared.relay import connection, namespace
from shared.relay.event_hubs import EventHubs
from shared.relay.namespace import KeyedNamespace, KeylessNamespace
from shared.relay.sender import Sender, SendingRefused
from shared.relay.service_bus import ServiceBus
from tests.outgoing import outgoing

from .refusing_broker import Answer, accepts, ends_the_link, refusing, rejects, says_nothing

KINDS = [DestinationKind.QUEUE, DestinationKind.EVENT_HUB]


def brokers_of(kind: DestinationKind) -> type[ServiceBus | EventHubs]:
    return EventHubs if kind is DestinationKind.EVENT_HUB else ServiceBus


def sender(kind: DestinationKind, connection_string: str) -> Sender:
    return brokers_of(kind)(lambda: KeyedNamespace(connection_string)).sender(Destination("somewhere", kind))


async def failure(kind: DestinationKind, answer: Answer) -> Exception:
    """What the sender makes of an answer."""
    async with refusing(answer) as broker:
        there = sender(kind, broker.connection_string)
        with pytest.raises((SendingRefused, TransientFailure)) as raised:
            await there.send([outgoing()])
        await there.close()
        return raised.value


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("condition", "reason", "may_heal"),
    [
        ("amqp:link:message-size-exceeded", SendRefusal.TOO_LARGE, False),
        ("com.microsoft:argument-error", SendRefusal.UNSENDABLE, False),
        ("amqp:not-found", SendRefusal.NO_SUCH_DESTINATION, True),
        ("amqp:unauthorized-access", SendRefusal.NOT_ALLOWED, True),
        ("amqp:internal-error", SendRefusal.REFUSED, True),
    ],
)
async def test_a_refusal_has_its_reason(
    kind: DestinationKind, condition: str, reason: SendRefusal, *, may_heal: bool
) -> None:
    """And says whether the same message may still be taken later."""
    refused = await failure(kind, rejects(condition))
    assert isinstance(refused, SendingRefused)
    assert (refused.reason, refused.heals_within > 0) == (reason, may_heal)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("condition", "waits"),
    [
        ("com.microsoft:server-busy", True),
        ("amqp:resource-limit-exceeded", True),
        ("com.microsoft:entity-disabled", True),
        ("com.microsoft:timeout", False),
    ],
)
async def test_what_passes_is_no_refusal(kind: DestinationKind, condition: str, *, waits: bool) -> None:
    """A queue that is full or switched off holds its messages back for as long as it takes."""
    passing = await failure(kind, rejects(condition))
    assert isinstance(passing, TransientFailure)
    assert (passing.retry_after is not None) is waits


@pytest.mark.parametrize("kind", KINDS)
async def test_a_link_that_ends_for_a_message_is_a_refusal_that_counts_up(kind: DestinationKind) -> None:
    """It looks like a broken connection. Taken for one, such a message would be tried for ever."""
    refused = await failure(kind, ends_the_link("amqp:internal-error"))
    assert isinstance(refused, SendingRefused)
    assert refused.reason is SendRefusal.REFUSED
    assert refused.heals_within > 0


@pytest.mark.parametrize("kind", KINDS)
async def test_a_broker_that_falls_silent_is_left(kind: DestinationKind, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every request has a deadline of ours; the SDKs would wait on."""
    monkeypatch.setattr(connection, "_REQUEST_SECONDS", 1.0)
    assert isinstance(await failure(kind, says_nothing), TransientFailure)


@pytest.mark.parametrize("kind", KINDS)
async def test_a_busy_broker_is_left_alone(kind: DestinationKind) -> None:
    """What fails on a connection that was kept is tried on a fresh one, but not when the broker asks to wait."""
    async with refusing(accepts) as broker:
        there = sender(kind, broker.connection_string)
        await there.send([outgoing()])
        broker.answer, broker.asked = rejects("com.microsoft:server-busy"), 0
        with pytest.raises(TransientFailure):
            await there.send([outgoing()])
        assert broker.asked == 1
        await there.close()


@dataclass
class Identity:
    """Who we are, watched by a test."""

    closed: bool = False

    async def get_token(self, *_scopes: str, **_options: object) -> AccessToken:
        return AccessToken("token", 0)

    async def close(self) -> None:
        self.closed = True


@pytest.mark.parametrize("kind", KINDS)
async def test_without_a_key_an_identity_is_used_and_given_back(
    kind: DestinationKind, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A namespace that cannot be reached is transient with an identity, too."""
    identity = Identity()
    monkeypatch.setattr(namespace, "DefaultAzureCredential", lambda: identity)
    brokers = brokers_of(kind)(lambda: KeylessNamespace("localhost"))
    there = brokers.sender(Destination("somewhere", kind))
    with pytest.raises(TransientFailure):
        await there.send([outgoing()])
    await there.close()
    await brokers.close()
    assert identity.closed
