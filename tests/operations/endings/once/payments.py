"""An app that pays under `once`, the provider that it pays through, and the cells of the table."""

import json
from collections import Counter
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from itertools import product

from shared.app import IdempotentApp, Topology
from shared.idempotency import Rejection

IN_DOUBT = ("repeat", "stop", "stop_on_error")
FAULTS = ("crash-before", "crash-after", "error-before", "error-after", "mismatch")
"""A crash or an error comes before or after the work."""
COPIES = ("before", "during", "after")
"""When a further copy arrives, measured by the repair."""

FUNCTION = "function"
HELPER = "helper"
HELPER_ABOVE = "helper-above-once"
HELPER_BELOW = "helper-below-once"
BOTH_STOP = "helper-in-stopping-once"
SHAPES = (FUNCTION, HELPER, HELPER_ABOVE, HELPER_BELOW, BOTH_STOP)
"""In the last three, a `once` function calls the helper. It repeats, or in the last has the helper's `in_doubt`."""


class Crash(BaseException):
    """Ends a call without telling `once`, so that its claim expires."""


@dataclass(frozen=True)
class Cell:
    in_doubt: str
    fault: str
    copy: str
    is_done_by_hand: bool
    """Whether the operator prefers doing the work to freeing its stopped key."""

    @property
    def name(self):
        return ".".join([self.in_doubt, self.fault, self.copy, *["by-hand"] * self.is_done_by_hand])

    def message(self, id=None):
        """The order is the id of a calling `once` function, and the payee is what the provider records."""
        return {"order": id or self.name, "payment": id or self.name, "payee": self.name}

    @property
    def with_own_id(self):
        return self.message(f"{self.name}/own")

    @property
    def first_with_its_id(self):
        return {"order": f"{self.name}/first", "payment": self.name, "payee": f"{self.name}/first"}


def why_left_out(trigger, shape, cell):
    stops_key = (cell.in_doubt, cell.fault) in {("stop", "crash-before"), *product(["stop_on_error"], FAULTS[:4])}
    if cell.in_doubt == "repeat" and cell.fault.endswith("-after"):
        return 'The app has declared with "repeat" that the work may be repeated, and does so without an operator.'
    if (cell.in_doubt, cell.fault) == ("stop", "error-after"):
        return 'The app has declared with "stop" that an exception means that nothing was done.'
    if cell.is_done_by_hand and not (stops_key and cell.fault.endswith("-before")):
        return "No key is stopped with its work left to do."
    if (trigger, shape, cell.fault) == ("timer", FUNCTION, "mismatch"):
        return "A timer has no content to compare."
    if (shape, cell.in_doubt) == (BOTH_STOP, "repeat"):
        return "The two other shapes with a calling `once` function have this cell."
    return None


def cells_of(trigger, shape):
    cells = (Cell(*values) for values in product(IN_DOUBT, FAULTS, COPIES, (False, True)))
    return [cell for cell in cells if not why_left_out(trigger, shape, cell)]


class Provider:
    """Has no idempotency keys. A fault before the work lasts until it is fixed, and any other happens once."""

    def __init__(self):
        self.payments = Counter()
        self.faults = {}

    def pay(self, payee):
        fault = self.faults.get(payee, "")
        if fault != "error-before":
            self.faults.pop(payee, None)

        if not fault.endswith("-before"):
            self.payments[payee] += 1
        if fault.startswith("crash"):
            raise Crash
        if fault.startswith("error"):
            raise TimeoutError


def content_of(argument):
    return json.loads(argument.get_body())


def app_for(source, shape, provider, once_name="pay"):
    """Declare an Azure function for each value of `in_doubt`, which is also its name."""
    app = IdempotentApp(database="shop", topology=Topology.from_json(dict(source.topology)))
    for in_doubt in IN_DOUBT:
        function = _function(app, source, shape, provider, name=f"{once_name}-{in_doubt}", in_doubt=in_doubt)
        app.function_name(in_doubt)(source.trigger(app, in_doubt)(function))
    return app


def _function(app, source, shape, provider, *, name, in_doubt):
    def protect(name, field, in_doubt):
        return app.once(
            name, identity=lambda argument: content_of(argument)[field], in_doubt=in_doubt, **source.options
        )

    async def pay_message(argument):
        provider.pay(content_of(argument)["payee"])
        return source.result()

    async def pay_item(item):
        provider.pay(item["payee"])

    async def call_helper(argument):
        with suppress(Rejection) if source.is_stream else nullcontext():
            await helper(content_of(argument))
        return source.result()

    if shape == FUNCTION:
        return protect(name, "payment", in_doubt)(pay_message)

    as_helper = app.once(name, identity=lambda item: item["payment"], fingerprint="content", in_doubt=in_doubt)
    as_caller = protect(f"order-{in_doubt}", "order", in_doubt if shape == BOTH_STOP else "repeat")
    if shape == HELPER_BELOW:
        caller = as_caller(call_helper)
        helper = as_helper(pay_item)
        return caller

    helper = as_helper(pay_item)
    return call_helper if shape == HELPER else as_caller(call_helper)
