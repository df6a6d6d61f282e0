"""Bugs to plant in the library, each with the violation that the oracle must report."""

from dataclasses import replace

from shared.app.handles.context import handler_scope
from shared.app.handles.reader import Reader
from shared.idempotency.config.consumer_config import passed
from shared.idempotency.handlers import crashes
from shared.idempotency.processing import pipeline
from shared.idempotency.processing.marker_check import MarkerCheck, NoOutcome, check_subject
from shared.idempotency.processing.pipeline import Pipeline
from shared.idempotency.retries import history
from shared.idempotency.retries.history import History


def _twins_share_their_tries(original, delivery):
    return original(replace(delivery, system_properties={}))


def _twins_share_their_crashes(_, state):
    return history.name_of(replace(state.delivery, system_properties={}))


def _copies_do_not_share_their_crashes(original, state):
    return f"{original(state)} {state.delivery.system_properties.get('SequenceNumber')}"


def _a_copy_looks_like_an_outage(original, memory, state, record, known_call):
    original(memory, replace(state, partition=record), record, known_call)


def _a_read_never_blocks(_, reader, read):
    return read(handler_scope().stores[reader._name])


def _fingerprints_hide_a_reused_id(_, check, message, marker):
    outcome = message.identified.judge(marker, passed(check._config))
    check_subject(message.handler, message.identified.delivery, message.identified.type_digest, marker)
    return outcome or NoOutcome.NEW


def _anything_overtakes_a_strict_version(_, _pipeline, message):
    return message.state.own_failure and pipeline._has_strict_version(message)


PLANTED = [
    (_twins_share_their_tries, history, "name_of", 34, "stalled"),
    (_twins_share_their_crashes, crashes, "_name_of_runs", 418, "stalled"),
    (_twins_share_their_crashes, crashes, "_name_of_runs", 126, "set aside as Failed"),
    (_copies_do_not_share_their_crashes, crashes, "_name_of_runs", 30, "crashed 7 times"),
    (_a_copy_looks_like_an_outage, History, "_note_failed_call", 75, "stalled"),
    (_a_read_never_blocks, Reader, "_run", 5, "set aside as Refused"),
    (_fingerprints_hide_a_reused_id, MarkerCheck, "_outcome", 290, "stalled"),
    (_anything_overtakes_a_strict_version, Pipeline, "_may_be_overtaken", 351, "out of order"),
]
"""The bug, which receives the original function first; what it replaces; a seed that finds it; the violation.

A change to `scenario.py` gives the seeds other scenarios. Plant the bug and run the search to find a new seed.
"""
