"""Starlette's request and response, or doubles for them if that package is not installed."""

import sys
from collections import UserDict
from types import SimpleNamespace

try:
    from starlette.requests import Request
    from starlette.responses import Response
except ImportError:

    class Request(UserDict):
        __module__ = "starlette.requests"

        @property
        def headers(self):
            return {name.decode(): value.decode() for name, value in self["headers"]}

    class Response:
        __module__ = "starlette.responses"

        def __init__(self, content=None, status_code=200, headers=None, media_type=None):
            self.body, self.status_code, self.media_type = content, status_code, media_type
            self.headers = {name.lower(): value for name, value in (headers or {}).items()}

    sys.modules["starlette.responses"] = SimpleNamespace(Response=Response)


def request(headers):
    raw = [(name.lower().encode(), value.encode()) for name, value in headers.items()]
    return Request({"type": "http", "method": "POST", "path": "/", "headers": raw})
