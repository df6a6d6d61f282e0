"""Checks the manual's examples and a new project with `mypy --strict` and pyright, against the installed wheel."""

import re
from importlib.resources import files

import pytest

from tests.distribution.conftest import environment, run, wheel, without_sample  # noqa: F401
from tests.distribution.terminal import TIMEOUT_SECONDS

from .pages import app_of, files_of, runnable_pages

# The `pyright` command asks PyPI for newer versions and may download Node, so its bundled script is run directly.
CHECKERS = {
    "mypy": ["python", "-m", "mypy", "--strict"],
    "pyright": ["node", str(files("pyright") / "dist/index.js"), "--warnings"],
}
_SILENCED = re.compile(r"\bcast\(|# *(type|pyright|mypy):")
_TYPED_VALUES = """
from datetime import date
from decimal import Decimal
from http import HTTPMethod
from uuid import UUID

from idempotent_consumers import Page, UnitOfWork
from idempotent_consumers.app import IdempotentApp
from idempotent_consumers.testing import Harness

app = IdempotentApp(database="hotel")
stays = app.container("stays", partition_key="/guest")
bookings = app.topic("bookings")


async def read(guest: UUID, work: UnitOfWork, harness: Harness) -> None:
    where = {"day": date.min, "amount": Decimal(1), "guest": guest, "method": HTTPMethod.GET}
    await work.find(where)
    await stays.store.find(("acme", 7), where, limit=10)
    await stays.store.read(guest, "total")
    page: Page = await stays.store.page(guest, where, order_by="-day", limit=10)
    await stays.store.page(guest, {"after": page.documents[0].id}, order_by="id", after=page.next)
    await harness.get(stays, guest, "total")
    harness.published(bookings)
"""


def write_package(folder, modules):
    """Write one project as a package, so that one run can check many projects that each have a function_app.py."""
    own = "|".join(modules)
    folder.mkdir()
    (folder / "__init__.py").touch()
    for name, source in modules.items():
        assert not _SILENCED.search(source), f"{folder.name}/{name}.py silences the type checkers."
        source = re.sub(rf"^from ({own}) import ", r"from .\1 import ", source, flags=re.MULTILINE)
        source = re.sub(rf"^import ({own})$", r"from . import \1", source, flags=re.MULTILINE)
        (folder / f"{name}.py").write_text(source, encoding="utf-8")


@pytest.fixture(scope="module")
def projects(environment, tmp_path_factory):  # noqa: F811
    """Provide a new project, with its templates and hooks, that also has a package for each page."""
    folder = tmp_path_factory.mktemp("projects")
    run("idempotent-consumers", "init", cwd=folder, env=environment, timeout=TIMEOUT_SECONDS)
    for page in runnable_pages():
        name = "page_" + re.sub(r"\W", "_", page)
        write_package(folder / name, {"function_app": app_of(page)} | files_of(page))
    write_package(folder / "typed_values", {"function_app": _TYPED_VALUES})
    return folder


@pytest.mark.parametrize("checker", CHECKERS)
def test_the_examples_and_a_new_project_pass(checker, projects, environment):  # noqa: F811
    run(*CHECKERS[checker], ".", cwd=projects, env=environment, timeout=TIMEOUT_SECONDS)
