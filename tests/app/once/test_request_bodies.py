"""`once` compares a small body of Starlette's request, and leaves every body for the function to read."""

import asyncio
import io

import pytest
from starlette.datastructures import UploadFile
from starlette.requests import Request

from shared.app import IdempotentApp
from shared.app.once.request_bodies import MAX_BYTES
from shared.idempotency.diagnostics.mistakes import LikelyMistake
from shared.testing import Harness

JSON = {"content-type": "application/problem+json; charset=utf-8"}
FORM = {"content-type": "application/x-www-form-urlencoded"}
CHUNKED = {"transfer-encoding": "chunked"}
CHUNK = b"x" * (MAX_BYTES // 4)


class Upload:
    """A request whose body arrives in chunks. It counts the chunks that have been asked for."""

    def __init__(self, chunks, headers, *, is_slow=False):
        self.taken = 0
        self._chunks = chunks
        self._is_slow = is_slow
        if "transfer-encoding" not in headers:
            headers = {"content-length": str(sum(map(len, chunks))), **headers}
        raw = [(name.encode(), value.encode()) for name, value in headers.items()]
        scope = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": raw}
        self.request = Request(scope, self._receive)

    async def _receive(self):
        if self._is_slow:
            await asyncio.sleep(0)
        if self.taken == len(self._chunks):
            return {"type": "http.disconnect"}
        self.taken += 1
        return {
            "type": "http.request",
            "body": self._chunks[self.taken - 1],
            "more_body": self.taken < len(self._chunks),
        }


class Route:
    def __init__(self):
        app = IdempotentApp()

        @app.route("videos")
        @app.once("save", identity=lambda _: "k", caller=None, in_doubt="repeat")
        async def save(req):
            self.read_ahead = self._upload.taken
            self.body = b"".join([chunk async for chunk in req.stream()])
            self.is_disconnected = await req.is_disconnected()
            return "saved"

        self._function = save
        self._harness = Harness(app)

    async def post(self, chunks, headers):
        self._upload = Upload(chunks, headers)
        response = await self._harness.call(self._function, self._upload.request)
        return getattr(response, "status_code", response)


@pytest.mark.parametrize(
    ("headers", "count", "read_ahead"),
    [
        ({}, 4, 4),
        ({}, 5, 0),
        (JSON, 5, 0),
        ({"content-length": f"{len(CHUNK)}, {len(CHUNK)}"}, 1, 0),
        ({"content-type": "Multipart/Form-Data; boundary=a"}, 4, 4),
        (FORM, 4, 4),
        (FORM, 5, 0),
        (CHUNKED | FORM, 40, 5),
        (CHUNKED, 1, 0),
        (CHUNKED | JSON, 4, 4),
        (CHUNKED | JSON, 5, 5),
        (CHUNKED | JSON, 40, 5),
    ],
)
async def test_only_a_small_body_is_read_in_advance_and_the_function_gets_all_of_it(headers, count, read_ahead):
    route = Route()
    chunks = [bytes([number]) + CHUNK[1:] for number in range(count)]

    assert [await route.post(chunks, headers) for _ in range(2)] == ["saved", "saved"]
    assert route.read_ahead == read_ahead
    assert route.body == b"".join(chunks)
    assert route.is_disconnected


@pytest.mark.parametrize("headers", [{}, CHUNKED | JSON, FORM, CHUNKED | FORM])
@pytest.mark.parametrize(("first", "second"), [([CHUNK] * 4, [CHUNK] * 3 + [CHUNK.upper()]), ([b""], [CHUNK] * 5)])
async def test_a_body_that_was_read_differs_from_any_other(headers, first, second):
    route = Route()
    assert [await route.post(first, headers), await route.post(second, headers)] == ["saved", 422]


def helper(key="k"):
    app = IdempotentApp()
    save = app.once("save", identity=lambda _: key, fingerprint="content", in_doubt="repeat")(lambda first: "saved")
    return Harness(app), save


@pytest.mark.parametrize("headers", [JSON, CHUNKED | JSON, FORM, CHUNKED | FORM])
async def test_the_caller_of_a_helper_can_still_read_the_body(headers):
    harness, save = helper()
    request = Upload([b"[1,", b"2]"], headers).request
    await harness.call(save, request)
    assert await request.json() == [1, 2]


async def test_a_def_helper_says_that_it_cannot_wait_for_a_body_on_the_event_loop():
    harness, save = helper()
    with pytest.raises(LikelyMistake, match=r"asyncio\.to_thread"):
        await harness.call(save, Upload([b"1"], JSON, is_slow=True).request)

    with harness:
        assert await asyncio.to_thread(save, Upload([b"1"], JSON, is_slow=True).request) == "saved"
        other = await asyncio.to_thread(save, Upload([b"2"], JSON, is_slow=True).request)
    assert other.status_code == 422


@pytest.mark.parametrize("had_loop", [False, True], ids=["no loop", "a closed loop"])
def test_a_def_helper_takes_a_body_that_has_arrived_without_an_event_loop(had_loop):
    async def index():
        return helper()

    harness, save = asyncio.run(index()) if had_loop else helper()

    with harness:
        assert save(Upload([b"1"], JSON).request) == "saved"
        assert save(Upload([b"2"], JSON).request).status_code == 422


async def test_a_request_without_an_id_gets_400_without_waiting_for_its_body():
    harness, save = helper(key=None)
    response = await harness.call(save, Upload([b"1"], JSON, is_slow=True).request)
    assert response.status_code == 400


@pytest.mark.parametrize("headers", [JSON, FORM])
async def test_a_consumed_stream_and_an_uploaded_file_are_not_compared(headers):
    harness, save = helper()
    request = Upload([b"1"], headers).request
    assert [chunk async for chunk in request.stream()] == [b"1", b""]
    assert await harness.call(save, request) == "saved"

    harness, save = helper()
    file = UploadFile(io.BytesIO(b"12345"))
    assert await harness.call(save, file) == "saved"
    assert await file.read() == b"12345"
