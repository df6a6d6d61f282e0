"""The table of trigger by ending. In each cell, one message fails, and an operator does only what the advice says.

A cell is run again from its beginning for each alternative that is offered. In every run, all printed commands work,
no text asks for something that the trigger cannot do, later work flows, nothing is doubled, and `status` returns to 0.

A cell is named `trigger/ending`. With `/def`, its handler is a plain function. With `/console`, the operator uses the
web console instead of the command line. To run some cells, pass an option such as `-k "due/ and console"`.
"""

import pytest

from .incident import CAUSES, Incident, Promise
from .operators import operator_for
from .stage import staged
from .triggers import TRIGGERS


def cells(triggers, endings="", variant=""):
    """Name the cells of these triggers with these endings, or with all of their endings."""
    return [
        f"{trigger}/{ending}/{variant}".rstrip("/")
        for trigger in triggers.split()
        for ending in endings.split() or TRIGGERS[trigger].endings
    ]


LIMITS = {
    Promise.LISTED: [
        # The sender gets an error, and a record of each request would double its cost.
        *cells("http resource webhook batch", "crash"),
        *cells("once-http", "hang crash"),
        # The client gets a 5xx status, which the alert `app-answers-5xx` covers.
        *cells("resource", "bug transient hang unstorable"),
        *cells("put", "bug transient"),
        *cells("http", "unstorable"),
        # The claims of `once` have no index.
        *cells("once-timer", "hang crash"),
    ],
    # A resource's claim is listed without its failure. A batch's handlers run in other tasks, so no line is named.
    Promise.CAUSE_LISTED: ["resource/not-performed", "batch/hang"],
    Promise.CAUSE_EXPLAINED: ["batch/hang"],
    # A long-lived worker parks the event after an hour, before its sender gives up. A new one responds with 5xx.
    Promise.SAME_RESPONSE: [*cells("webhook batch", "bug transient not-performed call+bug"), "webhook/hang/def"],
}
"""The cells in which a promise is not kept by design, with their variants. Everything else is still checked in them."""

EVERY_RUN = [
    *cells("timer due http"),
    *cells("resource", "bug call+bug"),
    *cells("put", "transient"),
    *cells("webhook", "bug declined"),
    *cells("batch", "call+crash"),
    *cells("once-http", "mismatch"),
    *cells("once-timer", "in-doubt"),
    *cells("once-queue", "crash"),
    *cells("queue", "call+refused"),
    *cells("session", "refused"),
    *cells("hub", "transient"),
    *cells("due http", "hang call+refused", "def"),
    *cells("once-http", "bug", "def"),
    *cells("timer http", "in-doubt", "console"),
    *cells("due", "call+refused", "console"),
    *cells("webhook", "mismatch", "console"),
]
ALL = [
    *cells(" ".join(TRIGGERS)),
    # A thread matters where it raises, gets stuck, dies or makes a call.
    *cells("timer due http resource webhook queue session hub", "bug hang crash in-doubt call+refused", "def"),
    *cells("once-http once-timer once-queue", variant="def"),
    # The console has pages for calls, parked events, dead letters and sessions, and its overview for the rest.
    *cells("timer due http webhook", variant="console"),
    *cells("queue session", "refused too-large mismatch declined in-doubt call+refused", "console"),
    *cells("resource", "call+bug", "console"),
    *cells("hub", "refused", "console"),
    *cells("once-http", "in-doubt", "console"),
]


@pytest.fixture
def check(azurite, tmp_path_factory):
    async def run(cell, path):
        name, ending, *variants = cell.split("/")
        trigger = TRIGGERS[name](ending, is_def="def" in variants)

        async with staged(trigger.app, azurite, tmp_path_factory.mktemp("incident")) as stage:
            trigger.stage = stage
            incident = Incident(trigger, await operator_for(stage, in_console="console" in variants), path)
            try:
                await incident.run()
            except AssertionError as failure:
                failure.add_note(f"The operator's actions: {incident.taken}")
                raise
        return incident

    async def check(cell):
        broken = {}
        paths = [()]
        while paths:
            incident = await run(cell, paths.pop(0))
            broken |= incident.broken
            paths += incident.other_paths

        assert broken.keys() == limits_of(cell), broken

    return check


def limits_of(cell):
    names = {cell, cell.removesuffix("/def").removesuffix("/console")}
    return {promise for promise, limited in LIMITS.items() if names & {*limited}}


@pytest.mark.parametrize("cell", EVERY_RUN)
async def test_the_advice_ends_the_incident(check, cell):
    await check(cell)


@pytest.mark.parametrize("cell", [cell for cell in ALL if cell not in EVERY_RUN])
async def test_further_cells(check, cell):
    await check(cell)


def test_every_run_has_each_trigger_and_each_ending():
    assert {cell.split("/")[0] for cell in EVERY_RUN} == TRIGGERS.keys()
    assert {cell.split("/")[1] for cell in EVERY_RUN} == CAUSES.keys()
