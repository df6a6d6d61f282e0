"""Chooses the port on which a debugger attaches."""

import socket

from ..host.errors import HostError

USUAL_PORT = 9091
"""The port in the launch configuration that the Azure Functions extension for VS Code writes."""


def debug_port(wanted: int) -> int:
    """Check that the port is free, and return it. With 0, return any free port."""
    try:
        with socket.create_server(("127.0.0.1", wanted)) as probe:
            return int(probe.getsockname()[1])
    except OSError as error:
        raise HostError(
            f"The debugger's port {wanted} is in use, probably by another `dev --debug` or by `func start`. "
            "Stop that program, or add --free-ports."
        ) from error


def same_or_free_port(earlier: int) -> int:
    """Return the earlier port, unless the system has given it to another socket during a reload."""
    try:
        return debug_port(earlier)
    except HostError:
        return debug_port(0)
