"""The `documents` command lists and shows an app's business documents, and writes them to local services."""

from typing import BinaryIO

import click

from ..operations import platforms
from ..operations.commands import listing_documents
from ..operations.database import documents, seeding
from ..operations.environment.cosmos_queries import MAX_RESULTS
from ..operations.errors import Gaps
from ..operations.next_steps import Step
from .terminal.invocation import ExitCode
from .terminal.operating import Operator, operator_command

_DEFAULT_LIMIT = 50

command = click.Group(
    "documents",
    help="""The app's documents, as a handler sees them.

    CONTAINER is the name of a container or table. PARTITION is a partition key value. For a hierarchical key it is a
    JSON array, such as '["acme",7]'.
    """,
)


@command.command("list")
@click.argument("container")
@click.argument("partition", required=False)
@click.option("--body", is_flag=True, help="Show the fields in a deployed environment. They may contain personal data.")
@click.option(
    "--limit", type=click.IntRange(1, MAX_RESULTS), help="Documents to show. Default: 50, or 10,000 with --json."
)
@operator_command
async def _list(operator: Operator, container: str, partition: str | None, body: bool, limit: int | None) -> None:
    """List the documents of a container or partition.

    Markers, outbox messages and the library's other documents are left out.
    """
    services, out, gaps = operator.services, operator.out, Gaps()
    container = documents.declared_container(services, container)
    if partition is not None:
        partition = documents.checked_partition(services, container, partition)
    limit = limit or (MAX_RESULTS if out.as_json else _DEFAULT_LIMIT)
    listing = await documents.list_documents(services, container, partition, limit, gaps)
    found, key = listing.documents, documents.key_of(services, container)
    body = body or not services.target.is_deployed
    if found:
        rows = ((each.partition, each.id, documents.preview(each.document, key) if body else "") for each in found)
        out.table(("partition", "id", "fields" if body else ""), rows)
    elif not gaps.notes:
        out.line(f"No documents in {container}{'' if partition is None else f', partition {partition}'}.")
    is_complete = not (listing.has_more or gaps.notes)
    if listing.has_more:
        advice = f"--limit allows up to {MAX_RESULTS:,}." if limit < MAX_RESULTS else "No list can be longer."
        gaps.note(f"There are more documents than the {limit:,} shown. {advice}")
    if found and not body:
        gaps.note("--body shows the fields, which may contain personal data.")
    listed = found if body else [{"partition": each.partition, "id": each.id} for each in found]
    operator.finish({"container": container, "count": len(found), "complete": is_complete, "documents": listed}, gaps)


@command.command("get")
@click.argument("container")
@click.argument("partition")
@click.argument("id")
@operator_command
async def _get(operator: Operator, container: str, partition: str, id: str) -> ExitCode:
    """Print one document as JSON. Exit code 1 if it does not exist."""
    services = operator.services
    container = documents.declared_container(services, container)
    partition = documents.checked_partition(services, container, partition)
    document = await documents.read_document(services, container, partition, documents.checked_id(id))
    if document:
        # PowerShell decodes a pipe with the console's code page, which leaves only ASCII intact.
        is_windows_pipe = platforms.USES_POWERSHELL and not operator.out.stream.isatty()
        operator.out.text(documents.as_text(document, ensure_ascii=is_windows_pipe))
    else:  # Standard output may be redirected to a file that is meant to hold the document.
        operator.out.note(f"No document {id!r} in {container}, partition {partition}. To see what is there, run:")
        operator.out.note(f"  {operator.invocation.command_line(listing_documents(container, partition).arguments)}")
    operator.finish({"container": container, "partition": partition, "id": id, "document": document})
    return ExitCode.OK if document else ExitCode.ATTENTION


def _name_and_content(_context: click.Context, _parameter: click.Parameter, file: BinaryIO) -> tuple[str, bytes]:
    return getattr(file, "name", "<stdin>"), file.read(seeding.MAX_BYTES + 1)


@command.command("put")
@click.argument("container")
@click.argument("file", type=click.File("rb"), default="-", callback=_name_and_content)
@operator_command
async def _put(operator: Operator, container: str, file: tuple[str, bytes]) -> None:
    """Create or replace documents, in local services only.

    FILE, or standard input, holds one JSON object or an array of up to 1,000, in at most 4 MiB. Each needs an id and
    the container's partition key field. If one is invalid, none is written. An entity keeps its deduplication marker.
    The audit trail records each document, and keeps the one that it replaces.
    """
    container = documents.declared_container(operator.services, container)
    name, content = file
    written = await seeding.put_documents(operator.services, container, content, name, warn=operator.out.warn)
    replaced, partitions = sum(each.replaced for each in written), {each.partition for each in written}
    operator.out.line(f"Documents in {container}: {len(written) - replaced:,} created, {replaced:,} replaced.")
    listing = listing_documents(container, partitions.pop() if len(partitions) == 1 else None)
    step = operator.show_step(Step("Look at the documents.", listing))
    operator.finish({"container": container, "count": len(written), "documents": written, "next_step": step})
