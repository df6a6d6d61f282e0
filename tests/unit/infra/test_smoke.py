"""What the smoke test of a deployment decides."""

import pytest
from azure.servicebus.exceptions import ServiceBusAuthorizationError

from infra.smoke import Counts, body_of, once_allowed, read_counts, verdict


@pytest.mark.parametrize(
    ("now", "said"),
    [
        (Counts(5, 2), "ok"),
        (Counts(6, 2), None),
        (Counts(5, 3), "a message was dead-lettered"),
        (Counts(6, 3), "a message was dead-lettered"),
    ],
)
def test_the_counts_decide(now, said):
    """Processed when no more wait than before; a dead letter more is a failure, whatever else waits."""
    told = verdict(Counts(5, 2), now)
    assert told == said or (said and told.startswith(said))


async def test_a_role_that_is_not_known_yet_is_waited_for():
    """What is refused at first is sent in the end; once the time is over the refusal is told."""
    answers = [ServiceBusAuthorizationError(), ServiceBusAuthorizationError(), None]

    async def send():
        if refusal := answers.pop(0):
            raise refusal

    await once_allowed(send, seconds=60, pause=0)
    assert answers == []
    answers.append(ServiceBusAuthorizationError())
    with pytest.raises(ServiceBusAuthorizationError):
        await once_allowed(send, seconds=0, pause=0)


def test_the_body_gets_the_message_id():
    assert body_of({"body": {"account": "{id}"}}, "smoke-1") == b'{"account": "smoke-1"}'


def test_counts_are_read_where_the_service_puts_them(resource_manager, monkeypatch):
    """Azure Resource Manager, "Queues - Get"."""
    monkeypatch.setenv("AZURE_SUBSCRIPTION_ID", "s")
    monkeypatch.setenv("AZURE_RESOURCE_GROUP", "g")
    path = "/subscriptions/s/resourceGroups/g/providers/Microsoft.ServiceBus/namespaces/bus/queues/deposits"
    resource_manager[path] = {"countDetails": {"activeMessageCount": 3, "deadLetterMessageCount": 1}}
    assert read_counts("bus.example", "deposits") == Counts(3, 1)
