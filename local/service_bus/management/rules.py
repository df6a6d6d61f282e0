"""Operations on the rules of a subscription."""

from collections.abc import Mapping
from typing import Any

from ...amqp import AmqpError, Condition
from ...amqp.values import Described, ULong
from ...broker import InvalidRequest, Response
from ..filters import (
    CorrelationFilter,
    FalseFilter,
    Filter,
    FilterInvalid,
    Rule,
    Rules,
    SqlFilter,
    SystemProperty,
    TrueFilter,
    sql_filter,
)
from .fields import NO_CONTENT, OK, Operation, field, named, optional, page

# Descriptor codes, as the service's clients know them.
RULE_CODE = ULong(0x13700000004)
NO_ACTION_CODE = ULong(0x13700000005)
SQL_CODE = ULong(0x1370000006)
TRUE_CODE = ULong(0x1370000007)
FALSE_CODE = ULong(0x1370000008)
CORRELATION_CODE = ULong(0x1370000009)
# The names of properties in a correlation filter that is added, in the order of the list that describes one.
CORRELATION_FIELDS = {
    "correlation-id": SystemProperty.CORRELATION_ID,
    "message-id": SystemProperty.MESSAGE_ID,
    "to": SystemProperty.TO,
    "reply-to": SystemProperty.REPLY_TO,
    "label": SystemProperty.LABEL,
    "session-id": SystemProperty.SESSION_ID,
    "reply-to-session-id": SystemProperty.REPLY_TO_SESSION_ID,
    "content-type": SystemProperty.CONTENT_TYPE,
}


def rule_operations(rules: Rules) -> dict[str, Operation]:
    """What can be done to the rules."""

    def add(body: Mapping[str, Any]) -> Response:
        name, description = field(body, "rule-name", str), named(field(body, "rule-description", dict))
        action = named(optional(description, "sql-rule-action", dict) or {})
        if action.get("expression"):
            raise AmqpError(Condition.NOT_IMPLEMENTED, "Actions of rules are not supported by the local broker.")
        rules.add(Rule(name, _filter(description)))
        return Response(OK, "OK")

    def remove(body: Mapping[str, Any]) -> Response:
        rules.remove(field(body, "rule-name", str))
        return Response(OK, "OK")

    def enumerate_rules(body: Mapping[str, Any]) -> Response:
        found = page(rules.all(), body)
        if not found:
            return Response(NO_CONTENT, "No rules")
        return Response(OK, "OK", body={"rules": [{"rule-description": _described(rule)} for rule in found]})

    return {"add-rule": add, "remove-rule": remove, "enumerate-rules": enumerate_rules}


def _filter(description: Mapping[str, Any]) -> Filter:
    sql, correlation = optional(description, "sql-filter", dict), optional(description, "correlation-filter", dict)
    if (sql is None) is (correlation is None):
        raise InvalidRequest("A rule must have either an sql-filter or a correlation-filter.")
    try:
        if sql is not None:
            return sql_filter(field(named(sql), "expression", str))
        fields = named(correlation or {})
        wanted = {name: optional(fields, key, str) for key, name in CORRELATION_FIELDS.items()}
        own = named(optional(fields, "properties", dict) or {})
        return CorrelationFilter({name: value for name, value in wanted.items() if value is not None}, own)
    except FilterInvalid as error:
        raise InvalidRequest(f"Invalid Filter. {error}") from error


def _described(rule: Rule) -> Described:
    return Described(RULE_CODE, [_described_filter(rule.filter), Described(NO_ACTION_CODE, []), rule.name])


def _described_filter(one: Filter) -> Described:
    match one:
        case TrueFilter():
            return Described(TRUE_CODE, [])
        case FalseFilter():
            return Described(FALSE_CODE, [])
        case SqlFilter(expression=expression):
            return Described(SQL_CODE, [expression])
        case CorrelationFilter(system, application):
            values = [system.get(name) for name in CORRELATION_FIELDS.values()]
            return Described(CORRELATION_CODE, [*values, dict(application)])
        case _:
            raise TypeError(f"{type(one).__name__} has no form on the wire")
