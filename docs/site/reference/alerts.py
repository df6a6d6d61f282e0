"""Reads the alert rules from the Bicep templates."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.infra import bicep

_INTERPOLATION = re.compile(r"\$\{(?:\w+\()?(\w+).*?\}")
_COMMAND = re.compile(r'"(idempotent-consumers .+?)"')


@dataclass(frozen=True, slots=True, order=True)
class Alert:
    name: str
    severity: str
    condition: str
    """The Bicep expression that decides whether, or for which entities, the rule is created. It can be empty."""
    description: str


def alerts_in(template: Path) -> list[Alert]:
    return sorted(_alerts(bicep.read(template)))


def _alerts(template: bicep.BicepFile) -> Iterator[Alert]:
    """Most rules are entries of a list, from which one loop creates them. The others are resources of their own."""
    for variable in template.variables.values():
        for rule in variable if isinstance(variable, list) else ():
            if isinstance(rule, dict):
                yield _alert(rule["name"], rule, _text(rule.get("when", "")))

    for resource in template.made("Microsoft.Insights/metricAlerts"):
        name = resource.body["name"]
        if name != bicep.Expression("alert.name"):
            condition = resource.over or (resource.condition or "").removeprefix("(").removesuffix(")")
            yield _alert(name, resource.body["properties"], condition)


def _alert(name: bicep.Value, properties: Any, condition: str) -> Alert:
    description = _INTERPOLATION.sub(r"`<\1>`", _text(properties["description"]))
    return Alert(
        name=_INTERPOLATION.sub(r"<\1>", _text(name)),
        severity=_text(properties["severity"]),
        condition=condition,
        description=_COMMAND.sub(r"`\1`", description),
    )


def _text(value: bicep.Value) -> str:
    """A string with an interpolation is an expression, whose source has the quotes."""
    return value.text.strip("'") if isinstance(value, bicep.Expression) else str(value)
