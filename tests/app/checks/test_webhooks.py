"""Tests the refusal of a webhook that would accept anyone's events."""

import azure.functions as func
import pytest

from shared.app import DeclarationError, IdempotentApp, IdempotentBlueprint
from shared.testing import Harness

ANONYMOUS = func.AuthLevel.ANONYMOUS
FUNCTION = func.AuthLevel.FUNCTION


async def receive(message: dict, work): ...


def with_webhook(target, **options):
    shops = target.container("shops", partition_key="/shop")
    target.on_webhook("hooks/payments", container=shops, partition="shop", **options)(receive)
    return target


@pytest.mark.parametrize(
    ("default", "options"),
    [
        (FUNCTION, {"auth_level": ANONYMOUS}),
        (FUNCTION, {"auth_level": ANONYMOUS, "verify": None}),
        (ANONYMOUS, {}),
        ("ANONYMOUS", {}),
    ],
)
def test_an_anonymous_webhook_needs_verify(default, options):
    with pytest.raises(DeclarationError, match="receive: The webhook is anonymous"):
        with_webhook(IdempotentApp(default, database="shop"), **options).get_functions()


@pytest.mark.parametrize("options", [{"auth_level": FUNCTION}, {"verify": lambda request: True}])
def test_each_remedy_is_accepted(options):
    assert with_webhook(IdempotentApp(ANONYMOUS, database="shop"), **options).get_functions()


@pytest.mark.parametrize("decorator", ["on_http", "on_queue"])
def test_another_trigger_of_an_anonymous_app_needs_no_verify(decorator):
    app = IdempotentApp(ANONYMOUS, database="shop")
    getattr(app, decorator)("orders", container=app.container("shops", partition_key="/shop"), partition="shop")(
        receive
    )

    assert app.get_functions()


def test_one_handler_may_declare_verify_for_its_source():
    app = with_webhook(IdempotentApp(ANONYMOUS, database="shop"), subject="Paid")
    assert with_webhook(app, subject="Refunded", verify=lambda request: True).get_functions()


def test_a_harness_sees_the_default_of_a_plain_app():
    app = func.FunctionApp(ANONYMOUS)
    app.register_functions(with_webhook(IdempotentBlueprint(database="shop")))

    with pytest.raises(DeclarationError, match="The webhook is anonymous"):
        Harness(app)


def test_a_webhook_that_reads_headers_need_not_say_what_they_mean():
    assert with_webhook(IdempotentApp(database="shop", strict=True), headers=["X-Event"]).get_functions()
