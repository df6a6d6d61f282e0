"""Metrics, logs and traces. The entry point is `telemetry.py`, and docs/reference/telemetry.md lists every name.

This package uses only the OpenTelemetry API and configures no exporter. With
PYTHON_APPLICATIONINSIGHTS_ENABLE_TELEMETRY, the Functions worker configures the Azure Monitor distro before it loads
the app, and configuring it again would send everything twice. If no provider is configured, the API calls do nothing.
"""

from .logs import quiet_sdks
from .telemetry import Telemetry

__all__ = ["Telemetry", "quiet_sdks"]
