"""The scenarios of `make run`, one in each module.

They run concurrently. The shared kills come first and the broker's outage next, so that the remaining traffic overlaps
the waits that these cause: claim leases, timeouts and retry delays.
"""

from ..parameters import Parameters
from ..scenario import Scenario
from .billing import Billing
from .daily_close import DailyClose
from .deposits import Deposits
from .http_orders import HttpOrders
from .orders import Orders
from .outbox import Outbox
from .payments import Payments
from .payouts import Payouts
from .prices import Prices
from .sessions import Sessions
from .stock import Stock


def plan_scenarios(parameters: Parameters) -> list[Scenario]:
    """Return them in the order of the summary."""
    orders = Orders(parameters)
    outbox = Outbox(parameters, orders)
    stock = Stock(parameters)
    return [
        orders,
        HttpOrders(parameters),
        Payments(parameters, orders),
        outbox,
        Sessions(parameters, orders, outbox),
        stock,
        DailyClose(stock),
        Prices(parameters),
        Deposits(parameters),
        Payouts(parameters),
        Billing(parameters),
    ]
