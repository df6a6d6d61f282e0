"""Shows a progress bar with the message rate and the remaining time."""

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
    """A progress bar. It is drawn only on a terminal, and uses standard error to keep standard output clean."""

    def __init__(self, total: int, *, transient: bool = False) -> None:
        """`total` is the number of messages, or the number of bytes if the messages have not been counted."""
        console = Console(stderr=True)
        self._progress = Progress(
            BarColumn(),
            TaskProgressColumn(),
            _Rate(),
            TimeRemainingColumn(),
            console=console,
            transient=transient,
            disable=not console.file.isatty(),
        )
        self._task = self._progress.add_task("", total=total, messages=0)
        self._messages = 0

    def __enter__(self) -> Self:
        self._progress.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._progress.stop()

    def hide(self) -> None:
        """Remove a transient bar until the next `show`, so that printed text does not land on the bar's line."""
        self._progress.stop()

    def advance(self, size: int, messages: int) -> None:
        """Advance the bar by `size` (bytes or messages, like its total). Add `messages` to the count beside it."""
        self._messages += messages
        self._progress.update(self._task, advance=size, messages=self._messages)

    def show(self, done: int, total: int) -> None:
        """Draw the bar, for messages whose total is not known at the start."""
        self._progress.update(self._task, completed=done, total=total, messages=done)
        self._progress.start()
