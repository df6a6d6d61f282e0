"""Compare the CPU time of ordinary handlers with that of hand-written code, for small and large documents.

    python -m bench.documents [--rounds 7] [--lines 200 2000] [--only TEXT] [--skip TEXT]

`shapes.py` describes both sides. The account has Strong consistency, as in the templates.
"""

import argparse
import asyncio
import gc
import statistics
from collections.abc import Callable, Sequence

from azure.cosmos.aio import ContainerProxy

from .invoices import (
    Invoice,
    Order,
    add_to_balance,
    append_to_dict,
    append_to_invoice,
    invoice,
    order,
    raise_total,
    total_of,
)
from .shapes import Changing, Creating, Finding, Payment, Shape, compare, local_container, summary

_CONSISTENCY = "Strong"
_KILOBYTE = invoice(17)

SMALL: dict[str, Shape] = {
    "stores a small message": Creating(model=Payment, fields={"cents": 100}, messages=20),
    "changes a balance": Changing(fields={"cents": 0}, edit=add_to_balance, messages=20, customers=20),
    "stores an order of 5 lines": Creating(model=Order, fields=order(5, decimal=float), messages=20),
    "finds 100 documents of 1 KB": Finding(documents=100, fields=_KILOBYTE, messages=3, customers=1),
    "hub: 100 events change 10 balances": Changing(fields={"cents": 0}, edit=add_to_balance, messages=100, is_hub=True),
    "hub: stores the totals of 100 events of 1 KB": Creating(
        model=Invoice, fields=_KILOBYTE, convert=total_of, messages=100, is_hub=True
    ),
    "hub: stores 100 events of 1 KB": Creating(model=Invoice, fields=_KILOBYTE, messages=100, is_hub=True),
    "hub: stores 100 orders of 5 lines": Creating(
        model=Order, fields=order(5, decimal=float), messages=100, is_hub=True
    ),
}


def large(lines: int) -> dict[str, Shape]:
    """Return the shapes whose documents have this many lines."""
    return {
        "stores an order": Creating(model=Order, fields=order(lines, decimal=float), messages=3),
        "changes an invoice as a dict": Changing(fields=invoice(lines), edit=append_to_dict, messages=3),
        "changes an invoice as a model": Changing(fields=invoice(lines), edit=append_to_invoice, messages=3),
        "changes an order as a model": Changing(fields=order(lines, decimal=str), edit=raise_total, messages=3),
        "changes an order whose lines have a new field": Changing(
            fields=order(lines, decimal=str, has_notes=False), edit=raise_total, messages=1
        ),
        "hub: stores 5 invoices": Creating(model=Invoice, fields=invoice(lines), messages=5, is_hub=True),
        "hub: 100 events change 10 dicts": Changing(
            fields=invoice(lines), edit=append_to_dict, messages=100, is_hub=True
        ),
        "hub: 50 events change one dict": Changing(
            fields=invoice(lines), edit=append_to_dict, messages=50, customers=1, is_hub=True
        ),
    }


async def print_small(container: ContainerProxy, rounds: int, is_selected: Callable[[str], bool]) -> None:
    print("| with small documents, the handler | CPU time |\n|---|---|")
    for name in filter(is_selected, SMALL):
        print(f"| {name} | {summary(*await compare(container, SMALL[name], rounds, _CONSISTENCY))} |", flush=True)


async def print_large(
    container: ContainerProxy, rounds: int, is_selected: Callable[[str], bool], sizes: Sequence[int]
) -> None:
    """Print a column for each size. The last column divides the library's time for the last size by the first's."""
    columns = [f"{lines:,} lines" for lines in sizes] + ["growth"]
    print(f"| with large documents, the handler | {' | '.join(columns)} |\n|---|{'---|' * len(columns)}")

    shapes = [large(lines) for lines in sizes]
    for name in filter(is_selected, shapes[0]):
        results = [await compare(container, of_size[name], rounds, _CONSISTENCY) for of_size in shapes]
        seconds = [statistics.median(ours.cpu) for ours, _ in results]
        cells = " | ".join(summary(ours, theirs) for ours, theirs in results)
        print(f"| {name} | {cells} | {seconds[-1] / seconds[0]:.1f} |", flush=True)


async def run(rounds: int, sizes: Sequence[int], is_selected: Callable[[str], bool]) -> None:
    async with local_container(_CONSISTENCY) as container:
        gc.freeze()  # Otherwise a round pays, by chance, for a collection that visits every imported module.
        await print_small(container, rounds, is_selected)
        print()
        await print_large(container, rounds, is_selected, sizes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7, help="number of rounds (default 7)")
    parser.add_argument("--lines", type=int, nargs="+", default=[200, 2000], help="the large sizes (default 200 2000)")
    parser.add_argument("--only", default="", metavar="TEXT", help="measure only the rows that contain this text")
    parser.add_argument("--skip", metavar="TEXT", help="leave out the rows that contain this text")
    args = parser.parse_args()

    def is_selected(name: str) -> bool:
        return args.only in name and not (args.skip and args.skip in name)

    asyncio.run(run(args.rounds, args.lines, is_selected))


if __name__ == "__main__":
    main()
