"""The part of the `send` command that delivers scheduled messages early under `dev`."""

import asyncio
from contextlib import suppress

from ...app import DeclarationError, SettingsError
from ...app.declarations.setting_names import resolve
from ...operations.commands import Action, Command
from ...operations.dev.entities import STORAGE_QUEUE, DevEntities
from ...operations.environment.target import DEV_SETTINGS
from ...operations.errors import InvalidRequest
from ...operations.sending.scheduled import deliver_scheduled, wait_for_outbox
from ...operations.sending.senders import declared_name
from ..dev_functions import declaring
from ..terminal.invocation import ExitCode, Invocation
from ..terminal.operating import Operator, operator_command


def send_scheduled(invocation: Invocation, name: str, wait: int) -> ExitCode | None:
    """Deliver the scheduled messages of a queue or topic. `name` can also be a function that reads it."""
    invocation.require_dev("--scheduled")
    plain = DevEntities(invocation.folder / DEV_SETTINGS, invocation.target.settings).find(name)
    if plain and plain.kind == STORAGE_QUEUE:
        raise InvalidRequest(f"--scheduled needs a Service Bus queue or topic, but {plain.name} is a Storage queue.")
    entity = plain.name if plain else name

    with invocation.exported_settings():
        app = invocation.load_app()
    try:
        has_only_plain_functions = declaring(app) is not app
    except (DeclarationError, TypeError) as error:
        raise InvalidRequest(f"Cannot use the app: {error}") from error

    if has_only_plain_functions:  # It has no outbox, and `explain` does not work for it.
        return asyncio.run(_deliver(invocation, entity, has_unsent=False, has_history=False))
    return _deliver_after_outbox(entity=entity, wait=wait)


@operator_command
async def _deliver_after_outbox(operator: Operator, entity: str, wait: int) -> ExitCode:
    runtime = operator.services.runtime
    destination = declared_name(runtime.declarations, runtime.environment, entity)
    is_sent = await wait_for_outbox(operator.services, destination, wait)

    with suppress(SettingsError):  # The broker then refuses the name.
        destination = resolve(destination, runtime.environment)
    return await _deliver(operator.invocation, destination, has_unsent=not is_sent, has_history=True)


async def _deliver(invocation: Invocation, entity: str, *, has_unsent: bool, has_history: bool) -> ExitCode:
    out = invocation.output
    ids = await deliver_scheduled(invocation.folder / DEV_SETTINGS, entity)

    out.line(f"Target: {invocation.target.name}, {entity}")
    for id in ids:
        out.line(f"Delivered {id}.")
    if ids and has_history:
        out.line(f"History: {invocation.command_line(Command(Action.EXPLAIN, (ids[-1],)).arguments)}")

    notes = [
        "No clock has moved, so a handler that compares the time sees an early message."
        if ids
        else f"{entity} has no scheduled message."
    ]
    if has_unsent:
        notes.append(
            f"The outbox may still have scheduled messages for {entity}, because the relay is behind. Check the "
            "output of dev, and then run this command again."
        )
    for note in notes:
        out.line(f"Note: {note}")

    out.json({"target": str(invocation.target), "entity": entity, "delivered": ids, "notes": notes})
    return ExitCode.OK if ids and not has_unsent else ExitCode.ATTENTION
