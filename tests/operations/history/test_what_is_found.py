"""`explain` exits with 0 for every kind of id that has a record, and with 1 for an id that has none."""

from shared.idempotency import Create
from shared.operations.audit.trail import Audit, Subject
from shared.operations.stuck_work import effects
from tests.support.hotel import booking


async def exit_code(hotel, id):
    return (await hotel.cli("explain", id)).code


async def test_a_calls_idempotency_key_is_found_among_unrelated_audit_entries(hotel):
    await hotel.deliver(booking("7", fault="Uncertain"), "m")
    [item] = await effects.find(hotel.services)
    audit = Audit(hotel.services, "operator", "Fixed.")
    async with (
        audit.recording("unblock", [Subject("stays:1", "a", partitions=["8"])]),
        audit.recording("resolve", [Subject("5f" * 20, "b")], {"effect": "a once function"}),
    ):
        pass

    assert await exit_code(hotel, item.calls[0]["idempotency_key"]) == 0
    assert await exit_code(hotel, "unknown") == 1


async def test_a_chosen_id_is_found_although_it_looks_like_the_start_of_a_generated_one(hotel):
    document = {"type": "outbox", "destination": "mail", "key": "5f" * 20, "outboxMessageId": "20260131"}
    await hotel.rooms.commit("7", [Create("outbox-" + "a" * 40, document | {"sentAt": "2026-01-31T12:00:00+00:00"})])

    assert await exit_code(hotel, "20260131") == 0


async def test_a_partition_is_found_although_it_looks_like_a_timers_step(hotel):
    await hotel.deliver(booking("2026-01-31T12:00:00Z"), "m")

    assert await exit_code(hotel, "2026-01-31T12:00:00Z") == 0


async def test_a_parked_event_is_found_although_its_id_is_not_unicode(hotel):
    name = await hotel.park(booking("7"), "\udcff")

    assert await exit_code(hotel, name) == 0
