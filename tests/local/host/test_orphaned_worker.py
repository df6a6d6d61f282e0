"""Tests that a worker ends with its host, however the connection between them ends."""

import signal
import socket
import subprocess
import sys

import pytest

from local.host import wire
from local.stack.launcher import ROOT

WORKER = """
import socket, time
from local.host.worker.channel import Channel

connection = socket.socket(fileno=0)
connection.sendall(b"ab")
Channel(connection).start(None, None)
time.sleep(600)
"""


@pytest.mark.parametrize(
    ("read", "sent"),
    [(2, b""), (1, b""), (2, wire.LENGTH.pack(100) + b"{")],
    ids=["closed", "reset because of unread data", "closed within a frame"],
)
def test_the_worker_ends_when_its_host_is_gone(read, sent):
    host, other = socket.socketpair()
    with host, other:
        worker = subprocess.Popen([sys.executable, "-c", WORKER], stdin=other, cwd=ROOT, start_new_session=True)  # noqa: S603
        host.recv(read)
        host.sendall(sent)
    try:
        assert worker.wait(30) == -signal.SIGKILL
    finally:
        worker.kill()
        worker.wait()
