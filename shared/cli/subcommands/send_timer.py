"""The part of the `send` command that fires a timer under `dev`."""

from collections.abc import Collection, Mapping

from ...app import Declarations
from ...app.declarations.declarations import Trigger
from ...operations.commands import Action, Command
from ...operations.dev.commits import Recording
from ...operations.dev.timers import Timer, TimerRuns, scheduled_time
from ...operations.environment.target import DEV_SETTINGS
from ...operations.project.plain_functions import plain_bindings
from ..terminal.invocation import ExitCode, Invocation
from .send_results import exit_code_of, show_results


def timers_of(app: object, declarations: Declarations) -> dict[str, Timer]:
    """Return the app's timers by function and by consumer name, except for names that also have another meaning."""
    timers = {
        function: Timer(function)
        for function, bindings in plain_bindings(app).items()
        if any(each["type"] == "timerTrigger" for each in bindings)
    }
    for each in declarations.consumers.values():
        if each.trigger is Trigger.TIMER:
            has_due = each.options.due is not None
            catches_up = each.options.catch_up is not False
            timer = Timer(each.function_name, each.name, has_due, each.keeps_progress, catches_up)
            timers = {each.name: timer, **timers, each.function_name: timer}
    topology = declarations.topology
    entities = {*topology.queues, *topology.topics, *topology.event_hubs}
    return {name: timer for name, timer in timers.items() if name not in entities}


async def fire(
    invocation: Invocation,
    name: str,
    timer: Timer,
    containers: Mapping[str, str],
    *,
    id: str | None,
    times: int,
    wait: int,
    ignored: Collection[str],
) -> ExitCode:
    out, target = invocation.output, invocation.target
    invocation.require_dev(f"{name} is a timer. Firing it")
    due = scheduled_time(id) if id is not None and not timer.has_due else None
    runs = TimerRuns(invocation.folder / DEV_SETTINGS, timer, due)
    out.line(f"Target: {target.name}, timer {timer.function}")
    if ignored:
        out.note(f"Ignoring {', '.join(ignored)}: a timer's run has no message, and is not audited.")
    with Recording(invocation.folder, containers) as recording:
        copies = await show_results(invocation, runs.fire(times, wait, recording), None)
    is_scheduled = runs.due is not None and not timer.has_due
    if id is not None and not is_scheduled:
        cause = "its due= function chooses the occurrences" if timer.has_due else "it has no schedule monitor"
        out.note(f"Ignoring --id: this timer takes no scheduled time from the host, because {cause}.")
    notes = list(recording.notes)
    outcomes = {each.outcome for each in copies[0]}
    if outcomes == {"duplicate"} or (timer.consumer and outcomes == {"succeeded"}):
        earlier = runs.earlier if is_scheduled and timer.catches_up else None
        notes.append(_how_to_run_again(invocation, name, timer, earlier))
    for note in notes:
        out.line(f"Note: {note}")
    if timer.consumer and (ids := [each.message_id for each in copies[0] if each.message_id]):
        out.line(f"History: {invocation.command_line(Command(Action.EXPLAIN, (ids[-1],)).arguments)}")
    if timer.keeps_progress and exit_code_of(copies) is not ExitCode.OK:
        out.line(f"Unfinished steps: {invocation.command_line(['timers', 'list'])}")
    due_text = runs.due if is_scheduled else None
    out.json({"target": str(target), "timer": timer.function, "due": due_text, "copies": copies, "notes": notes})
    return exit_code_of(copies)


def _how_to_run_again(invocation: Invocation, name: str, timer: Timer, earlier: str | None) -> str:
    restart = "restart `dev` with --empty, which deletes all data"
    rule = "Each scheduled time is processed once" if timer.consumer else "Each id is processed once"
    rule += ", even if the code has changed."
    if timer.has_due:
        return f"{rule} To run the code again, make due= yield a new occurrence, or {restart}."
    if earlier is None:
        return f"{rule} To run the code again, wait for the next one, or {restart}."
    choice = "pass another time" if timer.consumer else "pass another time if identity= uses the scheduled time"
    command = invocation.command_line(["send", name, "--id", earlier])
    return f"{rule} To run the code again, {restart}, or {choice}: {command}"
