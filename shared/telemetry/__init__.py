"""Emits the library's metrics, logs and traces. Start at `telemetry.py`; docs/reference/telemetry.md lists every name.

This package uses only the OpenTelemetry API and configures no exporter. When the app setting
PYTHON_APPLICATIONINSIGHTS_ENABLE_TELEMETRY is on, the Functions worker configures the Azure Monitor distro before it
loads the app, and configuring it again would send everything twice. If no provider is configured, the API calls do
nothing.
"""

from .logs import quiet_sdks
from .telemetry import Telemetry

__all__ = ["Telemetry", "quiet_sdks"]
