"""The app's own metrics as the demo shows them."""

from collections.abc import Iterator

from local.demo.telemetry import OUTCOMES, details, footnote, gather, table
from local.stack import Metric


def deliveries(count: float, outcome: str = "processed") -> Metric:
    return Metric("idempotency.deliveries", {"consumer": "place_order", "outcome": outcome}, count, 3, count)


def duration(seconds: float, count: int, outcome: str) -> Metric:
    attributes = {"consumer": "place_order", "outcome": outcome}
    return Metric("idempotency.delivery.duration", attributes, seconds, count, seconds)


def test_each_consumer_has_a_line() -> None:
    """How its deliveries ended, how long they took, and what all of it asked of the database."""
    metrics = [
        deliveries(7),
        deliveries(1, "failed"),
        duration(1.0, 3, "processed"),
        duration(3.0, 1, "failed"),
        Metric("idempotency.event.lag", {"consumer": "place_order"}, 6.0, 4, 3.0),
        Metric("idempotency.store.duration", {"container": "orders", "status": "200"}, 0.5, 10, 0.1),
        Metric("idempotency.store.request_charge", {"container": "orders"}, 70.0, 10, 9.0),
    ]
    *consumers, database = table(metrics).splitlines()
    assert [line.split() for line in consumers] == [
        ["app", "telemetry", *OUTCOMES, "mean", "lag"],
        ["place_order", "7", "0", "0", "0", "1", "1", "s", "1.5", "s"],
    ]
    assert database == "10 requests to the database, 0.05 s each, 10 RU per message (stand-in's formula)"
    assert "stand-in's formula" in details(metrics)


def test_an_app_that_told_nothing_has_an_empty_table() -> None:
    """All of its workers may have died before they sent anything."""
    assert table([]).splitlines()[1:] == ["0 requests to the database, - each"]


def test_the_file_has_every_metric_with_its_attributes() -> None:
    """The table leaves most of it out."""
    lines = details([deliveries(7), deliveries(1, "failed")]).splitlines()
    assert [line.split() for line in lines[1:]] == [
        ["idempotency.deliveries", "1", "3", "1", "consumer=place_order", "outcome=failed"],
        ["idempotency.deliveries", "7", "3", "7", "consumer=place_order", "outcome=processed"],
    ]


def test_what_killed_workers_kept_is_told_only_where_some_were_killed() -> None:
    """With CRASHES=0 every delivery is in the table."""
    assert "killed" in footnote(2)
    assert "killed" not in footnote(0)


async def test_what_still_comes_is_waited_for() -> None:
    """A worker sends now and then; what the processor does in between does not count."""

    class Monitor:
        def __init__(self) -> None:
            self._answers: Iterator[float] = iter([1, 2, 2])

        async def metrics(self) -> list[Metric]:
            count = next(self._answers)
            return [deliveries(count), Metric("\\Processor", {}, count, 1, count)]

    assert await gather(Monitor(), pause=0) == [deliveries(2)]  # type: ignore[arg-type]
