"""The local host converts a route's `str` result and its cookies as Microsoft's host does.

The expectations in `TEXTS` and `COOKIES` are the answers of host 4.1056.300. Those in `FROM_SOURCE` follow the source
of the host and of Newtonsoft.Json.
"""

import aiohttp
import pytest

from local.host.host import FunctionsHost

SOURCE = """
@app.route("text")
async def text(req: func.HttpRequest) -> str:
    return req.get_body().decode()
@app.route("response")
async def response(req: func.HttpRequest) -> func.HttpResponse:
    return func.HttpResponse(req.get_body().decode())
@app.route("cookie")
async def cookie(req: func.HttpRequest) -> func.HttpResponse:
    return func.HttpResponse(headers={"Set-Cookie": req.get_body().decode()})
"""
TEXTS = {
    '{"id": 7, "title": "Hello", "body": "First comment"}': (200, "First comment"),
    '{"id": 7, "status": 404, "body": "The page is missing"}': (404, "The page is missing"),
    '{"run": 1, "at": "2026-01-31T12:00:00.500+01:00"}': (
        200,
        '{\n  "run": 1,\n  "at": "2026-01-31T11:00:00.5+00:00"\n}',
    ),
    '{"amount": 12345678901234567.89, "price": 1.10}': (200, '{\n  "amount": 12345678901234568.0,\n  "price": 1.1\n}'),
    "007": (200, "7"),
    "010": (200, "8"),
    "1.10": (200, "1.1"),
    '"paid"': (200, "paid"),
    "true": (200, "True"),
    "null": (200, ""),
    "": (200, ""),
}
FROM_SOURCE = {
    "Grüße": (200, "Grüße"),
    "089": (200, "089"),
    "0x1F": (200, "31"),
    " \n": (200, ""),
    "[1]": (200, "[\n  1\n]"),
    '{"status": 404}': (200, '{\n  "status": 404\n}'),
    '{"Body": {"a": 1}, "StatusCode": "201", "status": 404}': (201, '{"a":1}'),
    '{"body": null, "status": "open"}': (200, ""),
    '{"body": "a", "status": true}': (200, "a"),
    '{"body": "a", "headers": {"Set-Cookie": "a=1"}}': (200, "a=1"),
    '{"body": "a", "headers": []}': (200, "a"),
    '{"body": "a", "headers": {"X-Name": "Jörg"}}': (500, ""),
}
COOKIES = {
    "a=1": "a=1; domain=; path=",
    "session=YQ+/b==; Path=/": "session=YQ%2B%2Fb%3D%3D; domain=; path=/",
    "a=1; Path=/; HttpOnly; Secure; SameSite=Lax": "a=1; domain=; path=/; secure; samesite=lax; httponly",
    "b=2; Max-Age=60": "b=2; max-age=60; domain=; path=",
    "a=1; SameSite=None; Secure; Domain=example.test": "a=1; domain=example.test; path=; secure; samesite=none",
    "a=; Expires=Thu, 01 Jan 1970 00:00:00 GMT; Max-Age=0; Path=/": (
        "a=; expires=Thu, 01 Jan 1970 00:00:00 GMT; max-age=0; domain=; path=/"
    ),
}


@pytest.fixture
async def post(make_app):
    async with FunctionsHost.running(make_app(SOURCE)) as host, aiohttp.ClientSession(host.url) as session:

        async def send(route, text):
            async with session.post(f"/api/{route}", data=text.encode()) as answer:
                return answer.status, answer.headers.get("Set-Cookie") or await answer.text()

        yield send


async def test_a_str_is_read_as_json(post):
    expected = TEXTS | FROM_SOURCE
    assert {text: await post("text", text) for text in expected} == expected


async def test_a_status_that_http_lacks_fails_the_request(post):
    assert await post("text", '{"body": "a", "status": 1}') == (500, "")


async def test_the_body_of_a_response_is_sent_unchanged(post):
    assert [await post("response", text) for text in TEXTS] == [(200, text) for text in TEXTS]


async def test_only_a_changed_result_is_warned_of_and_its_text_is_not_logged(post, caplog):
    for text in ("pong", "7", "", '{"body": "secret"}'):
        await post("text", text)

    [warning] = [record.getMessage() for record in caplog.records if record.name.endswith("listeners.http")]
    assert warning.startswith("text returned a str")
    assert "secret" not in warning


async def test_a_cookie_is_encoded_and_written_anew(post):
    assert {text: (await post("cookie", text))[1] for text in COOKIES} == COOKIES
