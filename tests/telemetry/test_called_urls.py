"""With the templates' settings, no URL that the app calls reaches Application Insights."""

import logging
import re
from pathlib import Path

from azure.monitor.opentelemetry._constants import _ALL_SUPPORTED_INSTRUMENTED_LIBRARIES

from shared.telemetry import quiet_sdks
from tests.support.child_process import report_of

SETTING = "OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"
TEMPLATE = Path(__file__).parents[2] / "infra/modules/function-app.bicep"
DISABLED = re.search(rf"{SETTING}: '(.*)'", TEMPLATE.read_text())[1]
NO_HTTP_CLIENTS = {"fastapi", "flask", "psycopg2"}
ONLY_THE_LOCAL_SERVER = {
    "OTEL_EXPERIMENTAL_RESOURCE_DETECTORS": "otel",
    "APPLICATIONINSIGHTS_STATSBEAT_DISABLED_ALL": "true",
    "APPLICATIONINSIGHTS_SDKSTATS_DISABLED": "true",
    "APPLICATIONINSIGHTS_CONTROLPLANE_DISABLED": "true",
}


def test_the_templates_turn_off_every_http_client_that_the_pinned_distro_instruments():
    """If a new pin fails this, add the library to the setting, or to `NO_HTTP_CLIENTS` if it is none."""
    assert set(_ALL_SUPPORTED_INSTRUMENTED_LIBRARIES) - set(DISABLED.split(",")) == NO_HTTP_CLIENTS


async def test_no_client_exports_a_url_for_a_call_a_redirect_or_a_retry():
    every_span = {"OTEL_TRACES_SAMPLER": "microsoft.fixed_percentage", "OTEL_TRACES_SAMPLER_ARG": "1"}
    settings = {SETTING: DISABLED} | every_span | ONLY_THE_LOCAL_SERVER

    report = await report_of("tests.telemetry.called_urls", settings=settings)

    assert report["calls"] >= 18
    assert "A log record." in report["exported"]
    assert "A span." in report["exported"]
    assert "SECRET" not in report["exported"]


def test_a_level_that_the_app_has_chosen_for_a_client_stays(caplog):
    caplog.set_level(logging.INFO, "httpx")
    quiet_sdks()
    assert logging.getLogger("httpx").level == logging.INFO
