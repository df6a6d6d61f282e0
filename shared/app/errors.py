"""Errors in an app's declarations and settings."""


class DeclarationError(ValueError):
    """The app declares a consumer or a resource incorrectly, for example with an invalid decorator option.

    It is raised while the app is imported, so no trigger starts and messages stay in the broker.
    """


class SettingsError(Exception):
    """App settings are missing or invalid. The message names each setting and never includes a value."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise DeclarationError(message)
