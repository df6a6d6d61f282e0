"""Prints the public API of the source tree in the working directory as JSON: names, flags, routes and parameters.

This script must import nothing from the tests, because it also runs in checkouts of earlier releases.
"""

import argparse
import ast
import importlib
import inspect
import json
import re
import runpy
import sys
from pathlib import Path
from unittest.mock import patch

import click


def defined_names(path):
    """Yield the public names that a module defines or lists in `__all__`. Names that it only imports are skipped."""
    for node in ast.parse(path.read_text()).body:
        match node:
            case ast.Assign(targets=[ast.Name(id="__all__")]):
                yield from ast.literal_eval(node.value)
            case (
                ast.FunctionDef(name=name)
                | ast.AsyncFunctionDef(name=name)
                | ast.ClassDef(name=name)
                | ast.Assign(targets=[ast.Name(id=name)])
                | ast.AnnAssign(target=ast.Name(id=name))
                | ast.TypeAlias(name=ast.Name(id=name))
            ) if not name.startswith("_"):
                yield name


def module_of(path):
    return ".".join(path.with_suffix("").parts).removesuffix(".__init__").removesuffix(".__main__")


def public_names():
    for path in sorted(Path("shared").rglob("*.py")):
        module = module_of(path)
        for name in defined_names(path):
            yield f"{module}:{name}"
            value = getattr(importlib.import_module(module), name)
            if inspect.isclass(value) and str(value.__module__).startswith("shared"):
                members = {*vars(value), *inspect.get_annotations(value)} - {"model_config"}
                yield from (f"{module}:{name}.{member}" for member in sorted(members) if not member.startswith("_"))


def describe(qualified):
    """Return the signature of `module:name` in a short form.

    For example, `async def f(a, b=1, *, c=2, **rest)` becomes `async (a b= * c= **)`.
    Return "" if the object has no signature, and None if it does not exist.
    """
    module, _, path = qualified.partition(":")
    try:
        value = importlib.import_module(module)
    except ImportError:
        return None
    for name in path.split("."):
        if not hasattr(value, name):
            return "" if any(name in inspect.get_annotations(base) for base in getattr(value, "__mro__", ())) else None
        value = getattr(value, name)
    try:
        parameters = inspect.signature(value).parameters.values()
    except (TypeError, ValueError):
        return ""
    words = []
    for parameter in parameters:
        if parameter.kind in (parameter.KEYWORD_ONLY, parameter.VAR_POSITIONAL) and "*" not in words:
            words.append("*")
        if parameter.kind is parameter.VAR_KEYWORD:
            words.append("**")
        elif parameter.kind is not parameter.VAR_POSITIONAL:
            words.append(parameter.name + ("" if parameter.default is parameter.empty else "="))
    return f"{'async ' if inspect.iscoroutinefunction(value) else ''}({' '.join(words)})"


class Parsing(BaseException):
    """Raised to stop a command, and capture its argument parser, just before it parses its arguments."""


def flags(module):
    def stop(parser, *_, **__):
        raise Parsing(parser)

    def walk(parser, command):
        yield command
        for action in parser._actions:
            yield from (f"{command} {flag}" for flag in action.option_strings if flag not in ("-h", "--help"))
            if isinstance(action, argparse._SubParsersAction):
                for name, child in action.choices.items():
                    yield from walk(child, f"{command} {name}")

    def stop_click(group, arguments, *_, **__):
        raise Parsing(group, arguments[:-1])

    def child(group, name):
        return group.resolve_command(click.Context(group), [name])[1]

    def walk_click(parser, command):
        yield command
        yield from (f"{command} {flag}" for each in parser.params for flag in each.opts if flag.startswith("-"))
        for name in (*getattr(parser, "commands", ()), *getattr(parser, "aliases", ())):
            yield from walk_click(child(parser, name), f"{command} {name}")

    with (
        patch.object(argparse.ArgumentParser, "parse_args", stop),
        patch.object(click.Group, "main", stop_click),
        patch.object(sys, "argv", [module, "--help"]),
    ):
        try:
            runpy.run_module(module, run_name="__main__")
        except Parsing as parsing:
            if isinstance(parsing.args[0], click.Group):
                group, names = parsing.args
                return list(walk_click(child(group, *names) if names else group, module))
            return list(walk(parsing.args[0], module))
    return []


def triggers():
    """Yield the name, HTTP routes and trigger source of each function.

    Function names must not change, because timer status and `AzureWebJobs.<name>.Disabled` settings depend on them.
    Lease prefixes must not change, because the change feed's checkpoints are stored under them.
    """
    for function in importlib.import_module("function_app").app.get_functions():
        trigger = json.loads(function.get_function_json())["bindings"]
        (trigger,) = (binding for binding in trigger if binding["type"].endswith("Trigger"))
        yield f"function {function.get_function_name()}"
        yield from (f"{method} {trigger['route']}" for method in trigger.get("methods", ()))
        settings = ("queueName", "topicName", "subscriptionName", "eventHubName", "consumerGroup", "containerName")
        if source := [trigger[name] for name in (*settings, "leaseContainerPrefix") if trigger.get(name)]:
            yield " ".join([trigger["type"], *source])


def template():
    """Yield the parameters and outputs of the Bicep template, and the azd variables that set its parameters."""
    text = Path("infra/main.bicep").read_text()
    for kind, name, data_type, rest in re.findall(r"(?m)^(param|output) (\w+) (\S+)(.*)", text):
        yield f"{kind} {name} {data_type}"
        if kind == "param" and "=" not in rest:
            yield f"required {name}"
    variables = re.findall(r"\$\{(\w+)", Path("infra/main.parameters.json").read_text())
    topology = json.loads(Path("topology.json").read_text()) if Path("topology.json").exists() else {}
    variables += [each["variable"] for each in topology.get("deployment", {}).get("appSettings", {}).values()]
    yield from (f"variable {name}" for name in variables)


def surface(names, commands):
    return {
        "names": {name: describe(name) for name in names},
        "flags": [flag for command in commands for flag in flags(command)],
        "triggers": sorted(triggers()),
        "template": list(template()),
        "make": re.findall(r"(?m)^([a-z-]+):", Path("Makefile").read_text()),
    }


if __name__ == "__main__":
    if recorded := [json.loads(Path(file).read_text()) for file in sys.argv[1:]]:
        names = [name for release in recorded for name in release["names"]]
        commands = {flag.split()[0] for release in recorded for flag in release["flags"]}
    else:
        names = public_names()
        mains = [
            *Path().glob("ops/**/__main__.py"),
            *Path().glob("local/*/__main__.py"),
            *Path().glob("local/*/send.py"),
        ]
        commands = {module_of(path) for path in mains} - {"local.sdk_tests"}
    json.dump(surface(names, sorted(commands)), sys.stdout, indent=1)
