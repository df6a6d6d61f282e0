"""Logs operator actions to the app's telemetry. docs/reference/telemetry.md lists the fields."""

import logging
import os
import sys
from dataclasses import dataclass
from functools import cache
from typing import Any

from azure.core.credentials import AccessToken, TokenCredential

from ...idempotency.diagnostics.log_fields import log_with_fields
from ...network.tokens import TOKEN_TIMEOUTS
from ...telemetry.bounded import bounded_id, bounded_text, quoted

_logger = logging.getLogger("idempotency.operators")
_DISABLE_EXPORTER_EXTRAS = (
    "APPLICATIONINSIGHTS_STATSBEAT_DISABLED_ALL",
    "APPLICATIONINSIGHTS_SDKSTATS_DISABLED",
    "APPLICATIONINSIGHTS_CONTROLPLANE_DISABLED",
)
"""Environment variables that turn off the Azure Monitor exporter's usage statistics and remote configuration.

Neither is useful in a command that runs for only a few seconds.
"""


def log(who: str, action: str, subject: str, message_id: str, why: str) -> None:
    """Log an action before it is carried out, with the same fields as its row in the audit table."""
    fields = {
        "who": who,
        "action": action,
        "subject": subject,
        "messageId": bounded_id(message_id),
        "why": bounded_text(why),
    }
    sentence = f"{who}: {action} {subject}, message {quoted(fields['messageId'])}: {quoted(fields['why'])}"
    log_with_fields(_logger, logging.INFO, {"event": "OperatorActed", **fields}, "%s", sentence)


@dataclass(frozen=True, slots=True)
class _TenantCredential:
    """The exporter cannot share the command's credential: it runs in a thread, also after the event loop has ended."""

    credential: TokenCredential
    tenant: str | None

    def get_token(self, *scopes: str, tenant_id: str | None = None, **options: Any) -> AccessToken:
        return self.credential.get_token(*scopes, tenant_id=tenant_id or self.tenant, **options)


@cache
def export_to(connection_string: str, *, keyless: bool, tenant: str | None = None) -> None:
    """Export this module's log records to Application Insights. Buffered records are flushed when the process exits.

    If `keyless` is true, the exporter authenticates with Microsoft Entra ID as the signed-in user. A failed export is
    not saved for later, because the audit table has the same data.
    """
    # Imported here because they take half a second to load, and only commands that change data export audit records.
    try:
        from azure.identity import DefaultAzureCredential
        from azure.monitor.opentelemetry.exporter import AzureMonitorLogExporter
        from opentelemetry.instrumentation.logging.handler import LoggingHandler
        from opentelemetry.sdk._logs import LoggerProvider
        from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
        from opentelemetry.sdk.resources import Resource
    except ImportError as error:  # OpenTelemetry's modules for logs are not stable yet.
        # The commands silence the library's loggers.
        sys.stderr.write(
            f"Warning: Actions are recorded in the audit table, but not in Application Insights: {error}\n"
        )
        return

    os.environ |= dict.fromkeys(_DISABLE_EXPORTER_EXTRAS, "true")
    exporter = AzureMonitorLogExporter(
        connection_string=connection_string,
        credential=_TenantCredential(DefaultAzureCredential(**TOKEN_TIMEOUTS), tenant) if keyless else None,
        disable_offline_storage=True,
    )
    provider = LoggerProvider(Resource.create({"service.name": "operators"}))
    provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
    _logger.addHandler(LoggingHandler(logger_provider=provider))
    _logger.setLevel(logging.INFO)
