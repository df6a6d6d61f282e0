"""The two ways in which an operation fails. Both carry one line: what failed, the cause and the next step."""


class InvalidRequest(Exception):
    """An argument or a setting is wrong. Running the same command again does not help."""


class ServiceUnavailable(Exception):
    """A service failed or did not respond. It is safe to run the same command again."""


def first_line(error: BaseException) -> str:
    """An error without the headers and bodies that the Azure SDKs append."""
    return str(error).strip().partition("\n")[0].rstrip(". \r") or type(error).__name__
