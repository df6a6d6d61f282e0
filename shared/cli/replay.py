"""The `replay` command."""

import json
from collections.abc import Sequence
from pathlib import Path

import click

from ..app import Service
from ..operations.errors import InvalidRequest
from ..operations.prediction import retention_of
from ..operations.replay.inputs import consumer_named, files_in, reader_of
from ..operations.replay.journal import Journal, OtherReplay
from ..operations.replay.replay import NoMarkers, Replay
from .invocation import ExitCode
from .operating import Operator, operator_command
from .progress import Bar


@click.command("replay")
@click.argument("consumer")
@click.argument("places", nargs=-1, required=True)
@click.option("--dry-run", is_flag=True, help="Compare with the markers and write nothing.")
@click.option("--journal", type=click.Path(path_type=Path), help="Record progress here, and resume from it.")
@click.option("--past-retention", is_flag=True, help="Include messages whose markers may have expired.")
@operator_command
async def command(
    operator: Operator, consumer: str, places: Sequence[str], dry_run: bool, journal: Path | None, past_retention: bool
) -> ExitCode:
    """Process recorded messages. Those already processed change nothing.

    PLACES are files, folders or blob:<container>/<prefix>, with JSON lines (.jsonl) or Event Hubs Capture (.avro).
    The app may keep running.
    """
    services, out = operator.services, operator.out
    declared = consumer_named(services, consumer)
    out.note(f"Target: {services.target}")
    try:
        progress = Journal(journal, consumer, dry_run=dry_run)
        replay = Replay(
            declared.consumer,
            lambda name: reader_of(name, declared),
            progress,
            dry_run=dry_run,
            past_retention=past_retention,
        )
        files = [file for place in places for file in await files_in(services, place)]
        size = sum(file.size for file in files)
        out.note(f"{len(files)} files, {size:,} bytes.")
        if expired := replay.expired(files):
            out.note(
                f"{len(expired)} of them are older than the marker retention of {retention_of(replay.consumer)} and"
                " are skipped, because they could be processed twice. --past-retention includes them."
            )
        try:
            async with services.calling(Service.COSMOS, timeout=None):
                with Bar(size) as bar:
                    report = await replay.run(files, bar.advance)
        finally:
            out.text(str(progress.report))
            operator.finish(json.loads(str(progress.report)))
    except (NoMarkers, OtherReplay) as error:
        raise InvalidRequest(str(error)) from error
    return ExitCode.OK if report.is_clean else ExitCode.ATTENTION
