"""Compare the CPU time of an Event Hubs batch with that of hand-written code, for small and large events.

    python -m bench.hub [--rounds 15]

Both commit one document and one marker for each event, and every event is new. `shapes.py` describes both sides.
"""

import argparse
import asyncio
from collections.abc import Callable

from .invoices import Invoice, invoice, total_of
from .shapes import Creating, Written, compare, local_container, summary

BATCHES = {"100 events of 1 KB": (100, 1_000), "5 events of 200 KB": (5, 200_000)}
DOCUMENTS: dict[str, Callable[[Invoice], Written]] = {"a total": total_of, "the whole event": lambda event: event}
_LINE_BYTES = 56


async def run(rounds: int) -> None:
    async with local_container() as container:
        print(f"| the handler stores | {' | '.join(BATCHES)} |", "|---|---|---|", sep="\n")
        for name, convert in DOCUMENTS.items():
            cells = []
            for events, size in BATCHES.values():
                fields = invoice(size // _LINE_BYTES)
                shape = Creating(model=Invoice, fields=fields, convert=convert, messages=events, is_hub=True)
                cells.append(summary(*await compare(container, shape, rounds)))
            print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=15, help="number of rounds (default 15)")
    asyncio.run(run(parser.parse_args().rounds))


if __name__ == "__main__":
    main()
