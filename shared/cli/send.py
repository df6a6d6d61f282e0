"""The `send` command sends one or more copies of a message to a queue, topic or event hub."""

import asyncio
import dataclasses
import hashlib
from collections.abc import AsyncIterator, Collection
from typing import Any, BinaryIO
from uuid import uuid4

import click
from click.core import ParameterSource

from ..idempotency import Outgoing
from ..operations.audit import Subject
from ..operations.dev_deliveries import DevDeliveries, Result
from ..operations.dev_entities import STORAGE_QUEUE, DevEntities, DevEntity
from ..operations.sending import destination_of, ids_to_explain, send_copies, send_to_function, unknown_entity
from ..operations.target import DEV_SETTINGS
from .invocation import ExitCode, Invocation, common_options
from .operating import Operator, operator_command, why_option
from .output import Output

_MAX_BODY_BYTES = 1024 * 1024
"""The largest event size that Event Hubs Standard allows. Service Bus Standard allows only 256 KB."""


def _body(_context: click.Context, _parameter: click.Parameter, file: BinaryIO) -> bytes:
    if len(body := file.read(_MAX_BODY_BYTES + 1)) > _MAX_BODY_BYTES:
        raise click.BadParameter(f"{file.name} is larger than 1 MiB.")
    return body


def _properties(_context: click.Context, _parameter: click.Parameter, pairs: tuple[str, ...]) -> dict[str, str]:
    if wrong := [pair for pair in pairs if pair.find("=") < 1]:
        raise click.BadParameter(f"expected NAME=VALUE, not {wrong[0]!r}.")
    return dict(pair.split("=", 1) for pair in pairs)


@click.command("send")
@click.argument("entity")
@click.argument("file", type=click.File("rb"), default="-", callback=_body)
@click.option("--id", "message_id", default=lambda: str(uuid4()), help="The message id. Default: a new GUID.")
@click.option("--times", type=click.IntRange(1, 1000), default=1, help="The number of copies, all with that id.")
@click.option("--subject", help="The subject, which subscriptions can filter on.")
@click.option("--session", "session_id", help="The session id.")
@click.option("--partition-key", help="The broker's partition key.")
@click.option("--correlation-id", help="Default: a new GUID for each copy.")
@click.option("--content-type", default="application/json", show_default=True, help="The body's media type.")
@click.option(
    "--property",
    "properties",
    multiple=True,
    callback=_properties,
    metavar="NAME=VALUE",
    help="An application property.",
)
@click.option(
    "--wait",
    type=click.IntRange(0, 600),
    default=15,
    show_default=True,
    help="Seconds to wait for each copy's outcome.",
)
@click.option("--bypass-detection", is_flag=True, help="Carry the id in a property, so that the broker drops no copy.")
@why_option
@common_options
@click.pass_obj
def command(
    invocation: Invocation,
    /,
    entity: str,
    file: bytes,
    times: int,
    wait: int,
    bypass_detection: bool,
    why: str | None,
    **fields: Any,
) -> ExitCode | None:
    """Send FILE or standard input, unchanged and up to 1 MiB, to a queue, topic or event hub.

    If the app is running under the `dev` command, the outcome of each copy at each consumer is printed. The exit code
    is then 1 if a copy was rejected or is still pending. ENTITY can then also be a function with one of the SDK's own
    triggers, or the entity that it reads, including a Storage queue.
    """
    message, other_names = Outgoing(body=file, due=None, **fields), set[str]()
    if invocation.target.is_dev:
        entities = DevEntities(invocation.folder / DEV_SETTINGS, invocation.target.settings)
        if found := entities.find(entity):
            if why is not None:
                invocation.output.note("Ignoring --why: a local message to a plain function is not audited.")
            return asyncio.run(_to_function(invocation, found, message, times, bypass_detection))
        if (other_names := entities.names) and not entities.consumed:
            raise unknown_entity(entity, other_names)
    options = {"times": times, "wait": wait, "bypass_detection": bypass_detection, "other_names": other_names}
    return _to_consumers(entity=entity, message=message, why=why, **options)


async def _to_function(
    invocation: Invocation, entity: DevEntity, message: Outgoing, times: int, bypass_detection: bool
) -> ExitCode:
    out, dev = invocation.output, DevDeliveries(invocation.folder / DEV_SETTINGS)
    out.line(f"Target: {invocation.target.name}, {entity.kind} {entity.name}")
    has_id = entity.kind != STORAGE_QUEUE
    if not has_id and (ignored := _given_message_options()):
        out.note(f"Ignoring {', '.join(ignored)}: a Storage queue message has only a body.")
    copies = await _show(
        out, message, send_to_function(entity, message, times=times, dev=dev, bypass_detection=bypass_detection)
    )
    message_id = message.message_id if has_id else None
    out.json({"target": str(invocation.target), "message_id": message_id, "copies": copies, "notes": []})
    return ExitCode.OK


def _given_message_options() -> list[str]:
    context, names = click.get_current_context(), {each.name for each in dataclasses.fields(Outgoing)}
    return [
        each.opts[0]
        for each in context.command.params
        if each.name in names and context.get_parameter_source(each.name) is ParameterSource.COMMANDLINE
    ]


@operator_command
async def _to_consumers(
    operator: Operator,
    entity: str,
    message: Outgoing,
    *,
    times: int,
    wait: int,
    bypass_detection: bool,
    other_names: Collection[str],
    why: str | None,
) -> ExitCode:
    invocation = operator.invocation
    dev = DevDeliveries(invocation.folder / DEV_SETTINGS) if wait and invocation.target.is_dev else None
    services = operator.services
    destination = await destination_of(services, entity, message, other_names)
    operator.show_target()
    parameters = {"times": times, "sha256": hashlib.sha256(message.body).hexdigest()}
    async with operator.recording("Sent", Subject(destination.name, message.message_id), parameters, why):
        sending = send_copies(
            services.runtime,
            entity,
            message,
            times=times,
            dev=dev,
            wait=wait,
            bypass_detection=bypass_detection,
            advice=services.target.advice,
        )
        copies = await _show(operator.out, message, sending)
    for id in ids_to_explain(services, destination, message):
        operator.out.line(f"History: {invocation.command_line(['explain', id])}")
    operator.finish({"message_id": message.message_id, "copies": copies})
    unfinished = any(result.outcome in ("rejected", "pending") for results in copies for result in results)
    return ExitCode.ATTENTION if unfinished else ExitCode.OK


async def _show(out: Output, message: Outgoing, sending: AsyncIterator[list[Result]]) -> list[list[Result]]:
    copies = []
    async for results in sending:
        copies.append(results)
        for each in results:
            event = f", event {each.message_id}" if each.message_id not in (None, message.message_id) else ""
            consumer = f" (consumer {each.consumer}{event})" if each.consumer else ""
            out.line(f"Copy {len(copies)}: {each.outcome}{consumer}. {each.detail}".rstrip())
    return copies
