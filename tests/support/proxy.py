"""A company's proxy, which cannot reach the user's machine."""

import os
import socketserver
import threading
from contextlib import contextmanager


def without_proxy_variables():
    return {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}


@contextmanager
def refusing_proxy():
    """Yield the proxy's URL, and a list with the first line of each request that it has refused."""
    requests = []

    class Refuse(socketserver.BaseRequestHandler):
        def handle(self):
            requests.append(self.request.recv(65536).partition(b"\r")[0].decode(errors="replace"))
            self.request.sendall(b"HTTP/1.1 503 Refused\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Refuse) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}", requests
        finally:
            server.shutdown()
