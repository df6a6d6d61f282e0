"""A minimal client of the Debug Adapter Protocol, which sends what an editor sends."""

import json
import socket

TIMEOUT_SECONDS = 120


class Editor:
    def __init__(self, port, breakpoints=None):
        """Attach, and set breakpoints, given as lines by file."""
        self._socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self._stream = self._socket.makefile("rb")
        self._sent, self._received = 0, []
        self.request("initialize", adapterID="debugpy", pathFormat="path", linesStartAt1=True, columnsStartAt1=True)
        self._send("attach", connect={"host": "127.0.0.1", "port": port}, justMyCode=True)
        self._take(event="initialized")
        for file, lines in (breakpoints or {}).items():
            self.request("setBreakpoints", source={"path": str(file)}, breakpoints=[{"line": n} for n in lines])
        self.request("configurationDone")

    def request(self, command, **arguments):
        response = self._take(request_seq=self._send(command, **arguments))
        assert response["success"], response
        return response.get("body")

    def stopped(self):
        """Wait for the next stop, and return the name of the function."""
        self.thread = self._take(event="stopped")["body"]["threadId"]
        self.frame = self.request("stackTrace", threadId=self.thread)["stackFrames"][0]
        return self.frame["name"]

    def evaluate(self, expression):
        return self.request("evaluate", expression=expression, frameId=self.frame["id"], context="watch")["result"]

    def resume(self, command="continue"):
        self.request(command, threadId=self.thread)

    def close(self):
        self._stream.close()
        self._socket.close()

    def _send(self, command, **arguments):
        self._sent += 1
        body = json.dumps({"seq": self._sent, "type": "request", "command": command, "arguments": arguments}).encode()
        self._socket.sendall(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))
        return self._sent

    def _take(self, **fields):
        while not (found := [each for each in self._received if fields.items() <= each.items()]):
            length = int(self._stream.readline().partition(b":")[2])
            self._stream.readline()
            self._received.append(json.loads(self._stream.read(length)))
        self._received.remove(found[0])
        return found[0]
