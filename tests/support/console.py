"""A client for the web console, and a fixture that serves the console for the `hotel` fixture's app."""

import html
import re
from contextlib import asynccontextmanager
from urllib.parse import urlencode

import pytest
from aiohttp.test_utils import TestClient, TestServer

from shared.console.auth import Auth
from shared.console.server import site

from .forms import Page


class Console:
    """An HTTP client for the console. It asserts that every page shows which environment the console acts on.

    It adds the secret path to each request, and removes it from each page after checking that all links have it.
    """

    def __init__(self, client, auth):
        self.client, self.auth = client, auth
        self.expects_faults = False

    async def get(self, path, status=200):
        return await self._text(await self.client.get(self.auth.root + path), status)

    async def follow(self, page, words):
        return await self.get(html.unescape(re.search(f'href="([^"]+)">{words}', page)[1]))

    async def post(self, path, status=200, **form):
        return await self._post(path, {"token": self.auth.form_token, **form}, status)

    async def post_fields(self, path, pairs, status=200):
        return await self._post(path, pairs, status)

    async def submit(self, page, words, status=200, *, at="", **entered):
        """Fill in the form of a button and press that, as a browser would. `at` is the path of the page."""
        form, button = Page(page).button(words)
        path, pairs = form.address_of(button) or at, form.request_of(button, entered)
        if form.method == "GET":
            return await self.get(f"{path}?{urlencode(pairs)}", status)
        return await self._post(path, form.body_of(pairs), status)

    async def confirm(self, preview, status=200):
        ticked = re.findall('name="accept" value="([^"]+)"[^>]* checked', preview)
        return await self.post("/do", status, plan=value_of("plan", preview), why="Checked.", accept=ticked)

    async def press(self, path, **form):
        """Submit the form at `path` for the first item on its list page, then confirm on the preview page."""
        page = await self.get(path.rpartition("/")[0])
        assert f'action="{path}"' in page
        return await self.confirm(await self.post(path, name=value_of("name", page), **form))

    async def _post(self, path, body, status):
        origin = {"Origin": str(self.client.make_url("/").origin())}
        return await self._text(await self.client.post(self.auth.root + path, data=body, headers=origin), status)

    async def _text(self, response, status):
        text = await response.text()
        assert response.status in (status if isinstance(status, tuple) else [status]), text
        return self.checked(text)

    def checked(self, text):
        assert "Target: the test" in text, text
        assert self.expects_faults or "could not be shown" not in text, text
        assert not re.findall(f'(?:href|action)="(?!{self.auth.root}/|#)[^"]*"', text)
        return text.replace(self.auth.root, "")


def value_of(field, page):
    return html.unescape(re.search(f'name="{field}" value="([^"]*)"', page)[1])


@asynccontextmanager
async def console_for(services, **options):
    auth = Auth()
    async with TestClient(TestServer(site(services, auth, **options))) as client:
        await client.get("/", params={"token": auth.token})
        yield Console(client, auth)


@pytest.fixture
async def console(hotel):
    async with console_for(hotel.services) as opened:
        yield opened
