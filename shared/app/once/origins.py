"""Describes where a call comes from: its caller and its request, or its app and the source of its message."""

import hashlib
import json
import os
from typing import Any
from urllib.parse import unquote, urlsplit

import azure.functions as func

from ...idempotency import DeduplicationKey
from ...idempotency.keys.once_origin import APP, CALLER, FORM, PATH, QUERY, SOURCE, Origin
from ...transports.http_requests import parsed_query, query_of


def of_source(source: str) -> Origin:
    """Describe a message from this queue, subscription or consumer group. Only Azure gives the app a name."""
    app = os.environ.get("WEBSITE_SITE_NAME")
    return {APP: app, SOURCE: source} if app else {}


def of_caller(key: DeduplicationKey, caller: str) -> Origin:
    return {CALLER: _digest(key, caller)}


def of_form(key: DeduplicationKey, form: bytes) -> Origin:
    """A form is no part of the fingerprint, so that it still matches the key of a release that did not compare it."""
    return {FORM: _digest(key, hashlib.sha256(form).hexdigest())}


def of_request(key: DeduplicationKey, request: Any, *, with_query: bool) -> Origin:
    """Describe a request of either framework by its method and path, and by its query without credentials."""
    is_plain = isinstance(request, func.HttpRequest)
    path = unquote(urlsplit(request.url).path) if is_plain else request.scope["path"]
    origin = {PATH: _digest(key, f"{request.method} {path}")}

    if with_query:
        query = query_of(request) if is_plain else parsed_query(request.query_params.multi_items())
        origin[QUERY] = _digest(key, json.dumps(query) if query else "")
    return origin


def _digest(key: DeduplicationKey, text: str) -> str:
    """The key is a salt, so that nobody can tell which keys share a caller or a path."""
    return hashlib.sha256(f"{key.digest}{text}".encode(errors="surrogatepass")).hexdigest()[:32]
