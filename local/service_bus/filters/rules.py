"""The rules of a subscription: filters by name. Source: Microsoft, "Topic filters and actions" (Azure Service Bus)."""

from collections.abc import Mapping
from dataclasses import dataclass

from ...amqp import AmqpError, Condition
from ...broker import InvalidRequest
from ..faults import ServiceBusCondition
from .filters import Filter
from .properties import MessageProperties

DEFAULT_RULE = "$Default"  # made with every subscription; lets in every message unless a rule of its name replaces it
LONGEST_NAME = 50  # characters


@dataclass(frozen=True, slots=True)
class Rule:
    """A filter and its name."""

    name: str  # unique in its subscription, whatever the case
    filter: Filter  # which messages it lets in


class Rules:
    """The rules in the order they were made. A message is wanted when one of them matches, and then once."""

    def __init__(self, filters: Mapping[str, Filter]) -> None:
        self._rules: dict[str, Rule] = {}
        for name, each in filters.items():
            self.add(Rule(name, each))

    def add(self, rule: Rule) -> None:
        """Take a rule in. Raises InvalidRequest for its name, AmqpError when there is one of this name."""
        if not 0 < len(rule.name) <= LONGEST_NAME:
            raise InvalidRequest(f"A rule's name has 1 to {LONGEST_NAME} characters, not {len(rule.name)}.")
        if rule.name.lower() in self._rules:
            text = f"The messaging entity '{rule.name}' already exists."
            raise AmqpError(ServiceBusCondition.ENTITY_ALREADY_EXISTS, text)
        self._rules[rule.name.lower()] = rule

    def remove(self, name: str) -> None:
        """Drop a rule; raises AmqpError when there is none of this name."""
        if self._rules.pop(name.lower(), None) is None:
            raise AmqpError(Condition.NOT_FOUND, f"The messaging entity '{name}' could not be found.")

    def want(self, properties: MessageProperties) -> bool:
        """Whether any rule matches."""
        return any(rule.filter.matches(properties) for rule in self._rules.values())

    def all(self) -> list[Rule]:
        """The rules in the order they were made."""
        return list(self._rules.values())
