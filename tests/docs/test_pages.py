"""Runs the Python examples in the documentation."""

import ast
from collections import Counter
from importlib import import_module

import azure.functions as func
import pytest

from tests.support.logged_warnings import logged_warnings

from .pages import TUTORIAL, adds_to_tutorial, files_of, importable, load, runnable_pages, source_of

PAGES = runnable_pages()


@pytest.mark.parametrize("page", PAGES)
def test_a_page_runs_and_its_apps_are_indexed_without_a_warning(page):
    with logged_warnings() as warnings:
        for value in vars(load(page)).values():
            if isinstance(value, func.FunctionApp):
                assert all(function.get_trigger() for function in value.get_functions())
    assert warnings == []


def test_all_guides_together_make_one_app():
    guides = [page for page in PAGES if adds_to_tutorial(page)]
    source = "".join(source_of(page) for page in [TUTORIAL, *guides])
    defined = Counter()
    for statement in ast.parse(source).body:
        match statement:
            case ast.Assign(targets=[ast.Name(id=name)]):
                defined[name] += 1
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                defined[statement.name] += 1
    assert [name for name, count in defined.items() if count > 1] == []

    files = {name: text for page in guides for name, text in files_of(page).items()}
    with importable(files | {"function_app": source}):
        functions = import_module("function_app").app.get_functions()
    assert {"add_order", "record_scan", "check_out"} <= {each.get_function_name() for each in functions}
