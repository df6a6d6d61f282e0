"""A progress bar with the message rate and the remaining time."""

from typing import Self

from rich.console import Console
from rich.progress import BarColumn, Progress, ProgressColumn, Task, TaskProgressColumn, TimeRemainingColumn
from rich.text import Text


class _Rate(ProgressColumn):
    def render(self, task: Task) -> Text:
        messages = task.fields["messages"]
        rate = f"{messages / task.elapsed:,.0f}/s" if task.elapsed else "-/s"
        return Text(f"{messages:,} messages, {rate}")


class Bar:
    """On the standard error output, and only where somebody sees it: the report goes to the standard output."""

    def __init__(self, total: int, *, transient: bool = False) -> None:
        """`total`: messages, or bytes if their number is not known yet."""
        console = Console(stderr=True)
        self._progress = Progress(
            BarColumn(),
            TaskProgressColumn(),
            _Rate(),
            TimeRemainingColumn(),
            console=console,
            transient=transient,
            disable=not console.is_terminal,
        )
        self._task = self._progress.add_task("", total=total, messages=0)
        self._messages = 0

    def __enter__(self) -> Self:
        self._progress.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._progress.stop()

    def advance(self, size: int, messages: int) -> None:
        """So many more bytes and messages are done."""
        self._messages += messages
        self._progress.update(self._task, advance=size, messages=self._messages)
