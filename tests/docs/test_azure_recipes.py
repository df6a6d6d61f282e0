"""Runs each code block that calls `az`, `azd` or `func azure` as it stands, with its placeholders.

To pass, join the steps with `&&`, put no comment between them, and quote each `"<placeholder>"`.
"""

import re

import pytest

from tests.support.recipes import SHELLS, Shell

from .markdown import shell_blocks

_AZURE_COMMAND = re.compile(r"\b(az|azd|func azure) ")
RECIPES = {name: commands for name, commands in shell_blocks() if _AZURE_COMMAND.search(commands)}


def recipe_with(text):
    [found] = [recipe for recipe in RECIPES.values() if text in recipe]
    return found


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("name", RECIPES)
def test_a_failed_step_stops_the_recipe_and_leaves_the_shell_open(tmp_path, name, shell):
    Shell(tmp_path, shell, also_faked=["python3.13"]).assert_each_failure_stops(RECIPES[name])


@pytest.mark.parametrize("app", ["func-shop", "func-billing"])
def test_each_function_app_has_its_own_group_of_operators(tmp_path, app):
    """For a name that the tenant already has, `az` would return the existing group."""
    azd = f'azd() {{ case "$*" in "env get-value SERVICE_API_NAME") echo {app} ;; esac; }}\n'
    calls = Shell(tmp_path).paste(azd + recipe_with("az ad group create")).calls

    names = re.findall(r"--(?:display-name|mail-nickname) (\S+)", "\n".join(calls))
    assert names == [f"{app}-operators"] * 2
