"""Errors in an app's declarations and settings."""


class DeclarationError(ValueError):
    """A declaration is invalid. Raised at import, so the host does not start listening and messages wait."""


class SettingsError(Exception):
    """App settings are missing or invalid. The message names each setting and never includes a value."""
