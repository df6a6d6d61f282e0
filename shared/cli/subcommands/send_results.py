"""Prints what happened to each copy of a message, or each run of a timer, and what was committed."""

import json
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence

from ...operations.dev.deliveries import Commit, Published, Result
from ...operations.groups import group_by
from ...operations.text import moment, tally
from ..terminal.invocation import ExitCode, Invocation

_MAX_CHARACTERS = 300
_MAX_ITEMS = 20
"""The number of documents, and of messages, that are shown for one commit."""
_MAX_STEPS = 5
"""A timer's run with more steps than this is summarised."""
_UNFINISHED = ("rejected", "pending", "failed")


async def show_results(
    invocation: Invocation, sending: AsyncIterator[list[Result]], message_id: str | None
) -> list[list[Result]]:
    """Print and return the results of each copy as they arrive. A timer has no `message_id`."""
    out, copies = invocation.output, []
    label, kind_of_id = ("Run", "id") if message_id is None else ("Copy", "event")
    async for results in sending:
        copies.append(results)
        is_summarised = message_id is None and len(results) > _MAX_STEPS
        shown = _examples(results) if is_summarised else results
        if is_summarised:
            out.line(f"{label} {len(copies)}: {tally(Counter(each.outcome for each in results))}.")

        for each in shown:
            id = f", {kind_of_id} {each.message_id}" if each.message_id not in (None, message_id) else ""
            consumer = f" (consumer {each.consumer}{id})" if each.consumer else ""
            out.line(f"{label} {len(copies)}: {each.outcome}{consumer}. {each.detail}".rstrip())
            for line in _commit_lines(invocation, each.commit) if each.commit else ():
                out.line(f"  {line}")
        if is_summarised:
            out.line(f"Showing {len(shown)} of {len(results):,} steps. With --json, all are listed.")
    return copies


def _examples(results: Sequence[Result]) -> list[Result]:
    """Return the first steps that have not finished, and one that has, for each outcome."""
    by_outcome = group_by(results, lambda result: result.outcome)
    return [
        each for outcome, alike in by_outcome.items() for each in alike[: _MAX_STEPS if outcome in _UNFINISHED else 1]
    ]


def exit_code_of(copies: list[list[Result]]) -> ExitCode:
    unfinished = any(result.outcome in _UNFINISHED for results in copies for result in results)
    return ExitCode.ATTENTION if unfinished else ExitCode.OK


def _commit_lines(invocation: Invocation, commit: Commit) -> Iterator[str]:
    for each in commit.documents[:_MAX_ITEMS]:
        place = f"{each.id} in {each.container} {each.partition}"
        if each.content is None:
            yield f"Deleted {place}."
            continue
        arguments = [each.container, each.partition, each.id]
        end_of_options = ["--"] if any(word.startswith("-") for word in arguments) else []
        get = invocation.command_line(["documents", "get", *end_of_options, *arguments])
        content = json.dumps(each.content, ensure_ascii=False, separators=(",", ":"))
        yield from _cut(f"Wrote {place}", content, f"Current content: {get}")
    for message in commit.published[:_MAX_ITEMS]:
        body = message.body if isinstance(message.body, str) else f"({len(message.body):,} bytes that are not UTF-8)"
        yield from _cut(_heading(message), body or "(empty)", "With --json, bodies are complete.")
    for items, name in ((commit.documents, "documents"), (commit.published, "messages")):
        if len(items) > _MAX_ITEMS:
            yield f"Showing {_MAX_ITEMS} of {len(items)} {name}. With --json, all are listed."
    if not commit.documents and not commit.published:
        yield "Wrote no document and published no message."


def _heading(message: Published) -> str:
    due = f", due {moment(message.due)} UTC" if message.due else ""
    return f"Published {message.subject or 'a message'} to {message.destination}{due}"


def _cut(heading: str, text: str, advice: str) -> Iterator[str]:
    if len(text) <= _MAX_CHARACTERS:
        yield f"{heading}: {text}"
    else:
        yield f"{heading}: {text[:_MAX_CHARACTERS]}..."
        yield f"  Cut at {_MAX_CHARACTERS} of {len(text):,} characters. {advice}"
