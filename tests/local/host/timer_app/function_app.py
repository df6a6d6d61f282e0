"""An app whose timers do what a file next to their record says, and write down what they were handed."""

import os
from pathlib import Path

import azure.functions as func

from tests.support.recording import record, released, releasing

app = func.FunctionApp()
app.register_functions(releasing)


async def act(timer: func.TimerRequest, context: func.Context) -> None:
    order = Path(os.environ["SEEN"]).with_name(context.function_name)
    do = order.read_text() if order.exists() else ""
    order.unlink(missing_ok=True)
    record(
        function=context.function_name,
        past_due=timer.past_due,
        status=timer.schedule_status,
        schedule=timer.schedule,
        retries=context.retry_context.retry_count,
    )
    match do:
        case "hold":
            await released.wait()
        case "exit":
            os._exit(0)
        case "raise":
            raise ValueError("no such ledger")


@app.timer_trigger(arg_name="timer", schedule="%HOURLY%")
async def hourly(timer: func.TimerRequest, context: func.Context) -> None:
    await act(timer, context)


@app.timer_trigger(arg_name="timer", schedule="0 0 * * * *")
@app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="00:00:30")
async def stubborn(timer: func.TimerRequest, context: func.Context) -> None:
    await act(timer, context)


@app.timer_trigger(arg_name="timer", schedule="*/20 * * * * *")
async def often(timer: func.TimerRequest, context: func.Context) -> None:
    await act(timer, context)


@app.timer_trigger(arg_name="timer", schedule="12:00:00", run_on_startup=True)
async def eager(timer: func.TimerRequest, context: func.Context) -> None:
    await act(timer, context)


@app.timer_trigger(arg_name="timer", schedule="0 0 * * * *", use_monitor=False)
async def forgetful(timer: func.TimerRequest, context: func.Context) -> None:
    await act(timer, context)
