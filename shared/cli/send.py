"""The `send` command sends one or more copies of a message to a queue, topic or event hub."""

from typing import Any, BinaryIO
from uuid import uuid4

import click

from ..idempotency import Outgoing
from ..operations.dev_deliveries import DevDeliveries
from ..operations.sending import send_copies
from ..operations.target import DEV_SETTINGS
from .invocation import ExitCode
from .operating import Operator, operator_command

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
@operator_command
async def command(
    operator: Operator, entity: str, file: bytes, times: int, wait: int, bypass_detection: bool, **fields: Any
) -> ExitCode:
    """Send FILE or standard input, unchanged and up to 1 MiB, to a queue, topic or event hub.

    If the app is running under the `dev` command, the outcome of each copy is printed. The exit code is then 1 if a
    copy was rejected or is still pending.
    """
    invocation, message = operator.invocation, Outgoing(body=file, due=None, **fields)
    observed = wait and invocation.target.is_dev
    dev = DevDeliveries(invocation.folder / DEV_SETTINGS) if observed else None
    operator.show_target()
    copies = []
    async for results in send_copies(
        operator.services.runtime, entity, message, times=times, dev=dev, wait=wait, bypass_detection=bypass_detection
    ):
        copies.append(results)
        for each in results:
            consumer = f" (consumer {each.consumer})" if each.consumer else ""
            operator.out.line(f"Copy {len(copies)}: {each.outcome}{consumer}. {each.detail}".rstrip())
    operator.out.line(f"History: {invocation.command_line(['explain', message.message_id])}")
    operator.finish({"message_id": message.message_id, "copies": copies})
    unfinished = any(result.outcome in ("rejected", "pending") for results in copies for result in results)
    return ExitCode.ATTENTION if unfinished else ExitCode.OK
