"""Finds the switches and numbers that azd cannot convert. It would silently use the template's default for them."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import azd
import deployed
import drift

_DECLARATION = re.compile(r"(?m)^param (\w+) (bool|int) = (\S+)")
_CONVERTIBLE = {"bool": r"1|t|T|true|True|TRUE|0|f|F|false|False|FALSE", "int": r"[+-]?[0-9]+"}
_EXPECTED = {"bool": "true or false", "int": "a whole number"}
_BEFORE_A_CHANGE = 'Before you choose another value, read "Changes that need a manual step" in changes.md.'


def check() -> None:
    """Exit with an error for such a value, or only warn if the environment already has the default.

    The value that was meant is not advised for an existing environment, because Azure cannot make every such change.
    """
    problems = list(_unconvertible())
    if not problems:
        return
    app = deployed.function_app()
    provisioned = deployed.last_provisioning(app).parameters if app else {}

    errors = []
    for parameter, default, problem in problems:
        current = json.dumps(provisioned[parameter]) if parameter in provisioned else default
        if not app:
            errors.append(f"{problem} Correct it with `azd env set`.")
        elif not provisioned:
            errors.append(f"{problem} The deployment history does not show the value in Azure. {_BEFORE_A_CHANGE}")
        elif current != default:
            errors.append(f"{problem} This environment has {current}. {_BEFORE_A_CHANGE}")
        else:
            print(f"Warning: {problem} This environment has {current}, and keeps it. {_BEFORE_A_CHANGE}")
    if errors:
        sys.exit("\n".join(errors))


def _unconvertible() -> Iterator[tuple[str, str, str]]:
    """Yield each parameter whose variable has such a value, with the parameter's default and a description."""
    variables = {parameter: variable for parameter, variable, _ in drift.parameter_variables()}
    for parameter, kind, default in _DECLARATION.findall(Path("infra/main.bicep").read_text("utf-8")):
        value = azd.value(variables[parameter]) if parameter in variables else ""
        if value and not re.fullmatch(_CONVERTIBLE[kind], value):
            yield parameter, default, f"{variables[parameter]} must be {_EXPECTED[kind]}, but is {value!r}."
