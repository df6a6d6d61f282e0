"""What the manual promises about a scenario's messages, whichever options their handlers have."""

from shared.idempotency.retries.failure_records import STORED_AFTER

from ..generated.oracle import Violation
from .app import LONGEST

_AT_ONCE = 10
_ONE_INVOCATION = 270
"""`longest` is checked only when a retry budget has run out, and the host then pauses for up to a minute."""
_CRASHES = 5
_SECONDS_PER_CRASH = 60


def seconds_for(scenario, batch):
    """Return the time in which a batch must be settled. Each message that may be retried in vain gets `longest`."""
    retried = [
        message
        for message in _judged_separately(scenario, batch)
        if _lasting_fault(scenario, message) not in (None, "refused", "crash") or _may_be_early(scenario, message)
    ]

    # After a restart, an event fails for `STORED_AFTER` before the new worker reads for how long it has been failing.
    seconds_per_crash = _SECONDS_PER_CRASH + (len(retried) * STORED_AFTER if scenario.trigger == "hub" else 0)
    return _AT_ONCE + len(retried) * (LONGEST + _ONE_INVOCATION) + crashes_for(scenario, batch) * seconds_per_crash


def crashes_for(scenario, batch):
    return _CRASHES * sum(
        _lasting_fault(scenario, message) == "crash" for message in _judged_separately(scenario, batch)
    )


def _judged_separately(scenario, batch):
    """The copies in a hub's batch share their tries and crashes. Service Bus delivers and settles each one alone."""
    return {*batch} if scenario.trigger == "hub" else batch


def check_endings(scenario, applied, set_aside, rejections):
    """Return how each message ended, by its name. `applied` has the names in each entity's document."""
    endings = {}
    for entity, names in applied.items():
        sent = [message for message in scenario.messages if message.entity == entity]
        _check_order(scenario, sent, names)

        for message in sent:
            reason = set_aside.get(message.name)
            if reason:
                _check_set_aside(scenario, message, reason, sent, names, set_aside)
            elif message.name not in names:
                _check_stale(scenario, message, sent, names, rejections)
            elif message.reuses_id_of and message.reuses_id_of.name in names:
                raise Violation(f"{message} was applied under the id of {message.reuses_id_of}.")
            endings[message.name] = "applied" if message.name in names else str(reason or "stale")
    return endings


def _check_order(scenario, sent, names):
    if len(names) > len({*names}):
        raise Violation(f"A message was applied twice: {names}")

    # On a queue without sessions, only versions give an order.
    ordered = [message.name for message in sent if scenario.trigger != "queue" or message.handler.versions]
    if [name for name in names if name in ordered] != [name for name in ordered if name in names]:
        raise Violation(f"{sent} were applied out of order: {names}")


def _check_set_aside(scenario, message, reason, sent, names, set_aside):
    if reason == "Blocked":
        has_cause = scenario.blocks_sessions and any(other.name in set_aside for other in sent[: sent.index(message)])
    elif message.reuses_id_of and message.reuses_id_of.name in names:
        has_cause = reason == "FingerprintMismatch"
    elif reason == "Unaccounted":
        # On a queue, a higher version can commit while the message makes its call, which must not be forgotten.
        has_cause = scenario.trigger == "queue" and message.handler.has_effect and _is_outdated(message, sent, names)
    elif reason == "Refused":
        has_cause = _lasting_fault(scenario, message) == "refused"
    else:
        has_cause = reason == "Failed" and (_lasting_fault(scenario, message) or _is_early(message, sent, names))

    if not has_cause:
        raise Violation(f"{message} was set aside as {reason} without a cause.")


def _check_stale(scenario, message, sent, names, rejections):
    """A message that left no trace must be stale, which a strict version never is."""
    if message.handler.versions == "strict" or not _was_passed(scenario, message, sent, names, rejections):
        raise Violation(f"{message} was neither applied nor set aside.")


def _was_passed(scenario, message, sent, names, rejections):
    """Whether a higher version was applied, and was allowed to pass the message."""
    # A hub runs a rejected event again if its batch is retried.
    may_be_passed = scenario.trigger == "queue" or message.name in rejections
    return _is_outdated(message, sent, names) and may_be_passed


def _lasting_fault(scenario, message):
    fault = scenario.faults.get(message.name)
    return None if fault == "once" else fault


def _is_outdated(message, sent, names):
    versions = [other.version for other in sent if other.handler.versions and other.name in names]
    return message.handler.versions and message.version < max(versions, default=0)


def _is_early(message, sent, names):
    """Whether the message is a strict version whose predecessor was never applied."""
    predecessors = [other for other in sent if other.handler.versions and other.version == message.version - 1]
    return message.handler.versions == "strict" and any(other.name not in names for other in predecessors)


def _may_be_early(scenario, message):
    earlier = [other for other in scenario.messages if other.entity == message.entity and other.handler.versions]
    is_behind_a_gap = any(other.version < message.version and _lasting_fault(scenario, other) for other in earlier)
    return message.handler.versions == "strict" and is_behind_a_gap
