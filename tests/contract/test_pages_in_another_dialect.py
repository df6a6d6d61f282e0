"""Runs the tests of pages on a Cosmos DB that answers two open questions as Microsoft's emulator does.

It orders strings by their UTF-16 units instead of their code points, and a comparison across types is undefined.
"""

import functools

import pytest
import pytest_asyncio

from local.cosmos.sql import expressions, query, statement_parser
from local.cosmos.sql.values import UNDEFINED, equal, less, rank, sort_key

from . import test_pages
from .test_finding import on_cosmos

pytestmark = pytest.mark.asyncio(loop_scope="package")


def copy_of(test):
    """Return the test without its mark for `make test-azure`, because only the stand-in can change its dialect."""

    @functools.wraps(test)
    async def copy(**arguments):
        await test(**arguments)

    copy.pytestmark = [mark for mark in getattr(test, "pytestmark", ()) if mark.name != "assumption"]
    return copy


_NOT_ABOUT_QUERIES = ("test_a_table", "test_an_unindexed_field", "test_a_cursor_that")
for name, test in vars(test_pages).items():
    if name.startswith("test_") and not name.startswith(_NOT_ABOUT_QUERIES):
        globals()[name] = copy_of(test)


def units(value):
    return value.encode("utf-16-be", "surrogatepass").decode("latin-1") if isinstance(value, str) else value


@pytest.fixture(scope="module", autouse=True)
def dialect():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(expressions, "less", lambda left, right: less(units(left), units(right)))
        patch.setitem(expressions.BINARY, "<", expressions.less)
        patch.setitem(expressions.BINARY, "=", lambda a, b: equal(a, b) if rank(a) == rank(b) else UNDEFINED)
        patch.setattr(query, "sort_key", lambda value: sort_key(units(value)))
        patch.setattr(statement_parser, "_kept", statement_parser._parsed)  # A parsed query holds its operators.
        yield


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def hotel(database):
    async with on_cosmos(database) as hotel:
        yield hotel


@pytest.fixture
def subject(cosmos):
    return cosmos
