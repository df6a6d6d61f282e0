"""Runs the Python examples in the documentation, including the tests among them."""

import inspect
import re

import azure.functions as func
import pytest

from .pages import load, runnable_pages, source_of

PAGES = runnable_pages()
TESTS = [(page, name) for page in PAGES for name in re.findall(r"^(?:async )?def (test_\w+)", source_of(page), re.M)]


@pytest.mark.parametrize("page", PAGES)
def test_a_page_runs_and_its_apps_can_be_indexed(page):
    for value in vars(load(page)).values():
        if isinstance(value, func.FunctionApp):
            assert all(function.get_trigger() for function in value.get_functions())


@pytest.mark.parametrize(("page", "name"), TESTS)
async def test_a_documented_test_passes(page, name, request):
    test = getattr(load(page), name)
    result = test(*map(request.getfixturevalue, inspect.signature(test).parameters))
    if inspect.isawaitable(result):
        await result
