"""The stories of a run, in the order of the summary. A new one is a folder and a line here.

They run concurrently. The shared kills come first and the broker's outage next, so that the remaining traffic overlaps
the waits that these cause: claim leases, timeouts and retry delays.
"""

from collections.abc import Callable, Sequence

from . import days, deposits, orders, outbox, payments, prices, sessions, stream, web
from .parameters import Parameters
from .stage import Story

STORIES: Sequence[Callable[[Parameters], Story]] = (
    orders.OrderStory.drawn,
    web.WebStory.drawn,
    payments.PaymentStory.drawn,
    outbox.OutboxStory.drawn,
    sessions.SessionStory.drawn,
    stream.StreamStory.drawn,
    days.DaysStory.drawn,
    prices.PriceStory.drawn,
    deposits.DepositStory.drawn,
)
"""Makes each from what a person asked for."""
