"""A problem of functions that use nothing of the library fails a test, but does not stop the running app."""

import azure.functions as func
import pytest

from shared.app import DeclarationError, IdempotentApp, IdempotentBlueprint, Runtime
from shared.app.checks.whole_app import refuse_to_start
from shared.idempotency.diagnostics.mistakes import warn_once
from shared.testing import Harness

HUB = {"arg_name": "trigger", "connection": "Hubs", "event_hub_name": "doors"}
BAD_SCHEDULE = {"arg_name": "trigger", "schedule": "0 */90 * * * *"}


async def add_order(order: dict, work): ...


def route(text):
    return {"route": text, "trigger_arg_name": "trigger"}


def shop(*functions):
    """Return an app with a consumer on the route `orders`, and a plain function for each decorator and binding."""
    app = IdempotentApp(database="shop")
    app.on_http("orders", container=app.container("orders", partition_key="/shop"), partition="shop")(add_order)
    for number, (decorator, binding) in enumerate(functions):
        app.function_name(f"plain{number}")(getattr(app, decorator)(**binding)(lambda trigger: None))
    return app


PLAIN_PROBLEMS = {
    "a misread schedule": [("timer_trigger", BAD_SCHEDULE)],
    "an invalid schedule": [("timer_trigger", BAD_SCHEDULE | {"schedule": "0 0 25 * * *"})],
    "a reserved route": [("route", route("admin/users"))],
    "two routes that conflict": [("route", route("users"))] * 2,
    "two readers of a hub": [("event_hub_message_trigger", HUB)] * 2,
}


@pytest.mark.parametrize("functions", PLAIN_PROBLEMS.values(), ids=PLAIN_PROBLEMS)
def test_the_app_starts_and_logs_the_problem(functions, caplog):
    warn_once.cache_clear()

    names = [function.get_function_name() for function in shop(*functions).get_functions()]

    assert "add_order" in names
    assert [record.getMessage()[:5] for record in caplog.records if record.levelname == "ERROR"] == ["plain"]


@pytest.mark.parametrize("functions", PLAIN_PROBLEMS.values(), ids=PLAIN_PROBLEMS)
def test_a_harness_refuses_it(functions):
    with pytest.raises(DeclarationError, match=r"^plain\d: "):
        Harness(shop(*functions))


def test_a_plain_route_that_takes_a_consumers_route_stops_the_app():
    with pytest.raises(DeclarationError, match="plain0: The route 'orders' conflicts with that of add_order"):
        shop(("route", route("orders"))).get_functions()


def test_dev_refuses_it_even_if_the_consumers_blueprint_was_registered_first():
    consumers = IdempotentBlueprint(database="shop")
    container = consumers.container("orders", partition_key="/shop")
    consumers.on_http("orders", container=container, partition="shop")(add_order)
    app = func.FunctionApp()
    app.register_functions(consumers)
    app.function_name("plain")(app.route(**route("orders"))(lambda trigger: None))

    with pytest.raises(DeclarationError, match=r"plain: .* conflicts with that of add_order"):
        refuse_to_start(app, Runtime(consumers.declarations, {}))


def test_the_same_problem_stops_the_app_if_the_function_has_once():
    app = shop()

    @app.timer_trigger(**BAD_SCHEDULE)
    @app.once("report", identity=lambda trigger: "today", in_doubt="repeat")
    def report(trigger): ...

    with pytest.raises(DeclarationError, match="report: The schedule"):
        app.get_functions()


def test_it_does_so_if_the_function_calls_a_helper():
    app = shop()

    @app.once("report", identity=lambda day: day, fingerprint=None, in_doubt="repeat")
    def send_report(day): ...

    @app.timer_trigger(**BAD_SCHEDULE)
    def report(trigger):
        send_report("today")

    with pytest.raises(DeclarationError, match="report: The schedule"):
        app.get_functions()
