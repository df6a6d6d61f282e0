"""Between what travels to the host process (`wire`) and what the worker library handles (`protos`)."""

from datetime import UTC, datetime
from email.utils import format_datetime
from urllib.parse import quote

from .. import wire
from . import protos

# RpcHttpCookie.SameSite numbers that a Set-Cookie header mentions; 0 says nothing.
_SAME_SITE = {1: "lax", 2: "strict", 3: "none"}


def to_library(value: wire.TypedData) -> protos.TypedData:
    """The library's view of an incoming value."""
    http = value.http
    return protos.TypedData(
        string=value.string,
        json=value.json,
        bytes=value.binary,
        http=None
        if http is None
        else protos.RpcHttp(
            body=to_library(http.body),
            headers=http.headers,
            method=http.method,
            url=http.url,
            params=http.params,
            query=http.query,
        ),
        collection_string=None if value.strings is None else protos.CollectionString(list(value.strings)),
        collection_bytes=None if value.binaries is None else protos.CollectionBytes(list(value.binaries)),
        collection_sint64=None if value.integers is None else protos.CollectionSInt64(list(value.integers)),
    )


def retry_policy(options: protos.RpcRetryOptions | None) -> wire.RetryPolicy | None:
    """What the host process gets to see of `@app.retry`."""
    if options is None:
        return None
    delay, minimum, maximum = (
        interval.total_seconds() if interval else 0.0
        for interval in (options.delay_interval, options.minimum_interval, options.maximum_interval)
    )
    return wire.RetryPolicy(options.retry_strategy, options.max_retry_count, delay, minimum, maximum)


def to_wire(value: protos.TypedData | None) -> wire.TypedData:
    """What the host process gets to see of an outgoing value."""
    if value is None:
        return wire.TypedData()
    match value.WhichOneof("data"):
        case None:
            return wire.TypedData()
        case "int" | "double" as number:
            return wire.TypedData(json=repr(getattr(value, number)))
        case "http" if value.http:
            return wire.TypedData(http=_response(value.http))
        case "bytes":
            return wire.TypedData(binary=value.bytes)
        case "json":
            return wire.TypedData(json=value.json)
        case _:
            return wire.TypedData(string=value.string)


def _response(http: protos.RpcHttp) -> wire.HttpData:
    return wire.HttpData(
        status=int(http.status_code),
        headers=dict(http.headers),
        body=to_wire(http.body),
        cookies=tuple(_set_cookie(cookie) for cookie in http.cookies or ()),
    )


def _set_cookie(cookie: protos.RpcHttpCookie) -> str:
    """The header as ASP.NET Core writes it. The worker sends an empty domain and path for a cookie that has none."""
    parts = [f"{cookie.name}={quote(cookie.value, safe='')}"]
    if cookie.expires:
        moment = datetime.fromtimestamp(cookie.expires.value.seconds, UTC)
        parts.append(f"expires={format_datetime(moment, usegmt=True)}")
    if cookie.max_age:
        parts.append(f"max-age={int(cookie.max_age.value)}")
    parts.append(f"domain={cookie.domain.value if cookie.domain else ''}")
    parts.append(f"path={cookie.path.value if cookie.path else ''}")
    if cookie.secure and cookie.secure.value:
        parts.append("secure")
    if cookie.same_site in _SAME_SITE:
        parts.append(f"samesite={_SAME_SITE[cookie.same_site]}")
    if cookie.http_only and cookie.http_only.value:
        parts.append("httponly")
    return "; ".join(parts)
