"""The `outbox` command lists, shows, sends and discards outgoing messages that were committed but not sent."""

from pathlib import Path

import click

from ..operations.stuck_work import outbox
from ..operations.text import labelled
from .failed_messages import save, save_body_option
from .operating import Operator, operator_command
from .pending import change_command, list_command

command = click.Group(
    "outbox",
    [
        list_command(
            "outbox",
            "No late or parked outbox messages.",
            "List published messages that are late, foreign, refused or parked.",
        ),
        change_command("send", outbox.send, "queued for sending"),
        change_command("give-up", outbox.give_up, "parked"),
        change_command("discard", outbox.discard, "discarded"),
    ],
    help="Published messages that have not been sent.",
)


@command.command("show")
@click.argument("name")
@click.option("--body", is_flag=True, help="Show the body, which may contain personal data.")
@click.option("--properties", is_flag=True, help="Show the values of application properties.")
@save_body_option
@operator_command
async def _show(operator: Operator, name: str, body: bool, properties: bool, save_body: Path | None) -> None:
    """Show one message that `list` names, and the recommended action."""
    item, content = await outbox.read(operator.services, name)
    data, values = content.pop("body", b""), content.pop("properties", {})
    save(save_body, data)
    result: dict[str, object] = {
        "name": name,
        "state": item.state,
        "description": item.description,
        "partition": item.partition,
    }
    result |= content | ({"property_names": sorted(values)} if values else {})
    shown = [(f"property {each}", str(value)) for each, value in values.items() if properties]
    operator.out.table(("", ""), labelled(result) + shown)
    asked = ({"properties": values} if properties else {}) | ({"body": data} if body else {})
    step = operator.show_step(item.next_step)
    if body:
        operator.out.text(data.decode(errors="backslashreplace"))
    operator.finish(result | asked | {"next_step": step})
