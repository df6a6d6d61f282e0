"""Runs the test of two services in docs/examples/billing, with apps that both have a module `models`."""

from importlib import import_module

import pytest

from .pages import ROOT, importable, source_of

APP = source_of("examples/billing/function_app.py")
TEST = source_of("examples/billing/test_function_app.py")
SHOP = """
from idempotent_consumers.app import IdempotentApp

print("Starting the shop")
app = IdempotentApp(database="shop", strict=True)
customers = app.container("customers", partition_key="/customerId")
events = app.topic("shop-events")

@app.on_queue("refunds", container=customers, partition="customer_id", publishes=[events])
async def refund(order: dict, work) -> None:
    from models import Refund

    work.publish(events.message({}, subject="Audited"))
    work.publish(events.message(Refund(**order), subject="Refunded"))
"""
WITHOUT_CENTS = """
from pydantic import BaseModel

class Refund(BaseModel):
    customer_id: str
"""
WITH_CENTS = f"{WITHOUT_CENTS}    cents: int\n"


@pytest.fixture
def run_recipe(tmp_path, monkeypatch):
    """Provide a function that runs the example's test beside a shop with this models.py."""
    shop = tmp_path / "shop"
    shop.mkdir()
    (shop / "function_app.py").write_text(SHOP)
    (tmp_path / "billing").mkdir()
    monkeypatch.chdir(tmp_path / "billing")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))  # The library is not installed here.

    async def run(shop_models):
        (shop / "models.py").write_text(shop_models)
        with importable({"test_function_app": TEST, "function_app": f"import models\n{APP}", "models": WITH_CENTS}):
            await import_module("test_function_app").test_a_refund_in_the_shop_is_credited_once()

    return run


async def test_the_recipe_passes_if_the_services_agree(run_recipe):
    await run_recipe(WITH_CENTS)


async def test_the_recipe_fails_if_the_sender_has_lost_a_field(run_recipe):
    with pytest.raises(AssertionError, match=r"(?s)RejectedMessage.*cents"):
        await run_recipe(WITHOUT_CENTS)
