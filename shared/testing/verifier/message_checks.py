"""Checks that every message of a run could be delivered and read, whether the test or the app sent it."""

from collections.abc import Sequence
from datetime import datetime

from ...idempotency import Reason, Rejected
from ..fakes.duplicate_detection import ADVICE, DuplicateDetection
from ..messages import Tick
from ..report import Violation
from .execution import Job

_UNUSABLE = (Reason.MALFORMED, Reason.NO_STABLE_KEY, Reason.TOO_LARGE)
_REUSED_ID = (Reason.FINGERPRINT_MISMATCH, Reason.IDENTITY_MISMATCH)


def check_published(jobs: Sequence[Job]) -> None:
    """Fail if a subscriber cannot read or identify a message that the app published.

    It is not a failure if the subscriber's handler reads the message and rejects it for a business reason.
    """
    for job in jobs:
        for each in job.outcomes if job.ancestors else ():
            if isinstance(each, Rejected) and each.reason in _REUSED_ID + _UNUSABLE:
                advice = (
                    "Give each published message its own id: omit message_id=, and check the subscriber's identity=."
                    if each.reason in _REUSED_ID
                    else "Make the published message fit the subscriber's message type, partition and limits."
                )
                detail = f"{job.label} ends as {each.reason}: {each.description}"
                raise Violation("The app rejects a message that it published.", [detail], advice)


def check_ids(jobs: Sequence[Job], detection: DuplicateDetection) -> None:
    """Fail if the broker would drop a published message as a duplicate of a different one.

    A run delivers timers and delayed messages early, so the window is measured between their real times.
    """
    for job in sorted(jobs, key=_real_time):
        for message in job.published:
            is_dropped = not detection.accepts(message.destination, message.message_id, _real_time(job), message)
            if is_dropped and (loss := detection.loss(message)):
                raise Violation("A published message is lost.", [loss], ADVICE)


def _real_time(job: Job) -> datetime:
    first = (job, *job.ancestors)[-1].envelope
    started = first.input.due if isinstance(first.input, Tick) and first.input.due else first.sent_at
    return started + (job.envelope.sent_at - first.sent_at)


def check_usable(jobs: Sequence[Job]) -> None:
    """Fail if an input was rejected as invalid before it reached its handler.

    Without this check, a test with a typo in its message would pass without ever running the handler.
    """
    for job in jobs:
        if any(each.reached_handler for each in job.deliveries):
            continue
        causes = [
            f"{each.reason}: {each.description}"
            for each in job.outcomes
            if isinstance(each, Rejected) and each.reason in _UNUSABLE
        ]
        if not job.outcomes and not job.partitions:
            causes += [f"HTTP {each.response.status_code}" for each in job.deliveries if each.response]
        if causes:
            advice = "Correct the message. Use Harness to test how invalid messages are rejected."
            raise Violation("A message never reaches its handler.", [f"{job.label} ends as {causes[0]}"], advice)
