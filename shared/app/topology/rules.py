"""Models the rules of a Service Bus subscription in topology.json."""

import json
from dataclasses import dataclass, fields
from typing import Annotated, ClassVar

from pydantic import ConfigDict, Field

from .limits import FILE_FORMAT

RESERVED_RULE = "topology-default"
"""The rule that infra/modules/subscription.bicep disables when topology.json stops using it."""
TO_RECEIVE_ALL = (
    "To receive every message, replace the subscription's rules in topology.json with "
    f'"rules": {{"{RESERVED_RULE}": {{"sqlExpression": "1=1"}}}}, and provision.'
)
NO_SUBJECT_RULE = "topology-no-subject"
"""The rule that `topology` adds beside those for `subject=`, and removes if it is left alone.

On a subscription with sessions, this name also makes the consumer skip what the rule selects and no handler takes.
"""
NO_SUBJECT = {"sqlExpression": "sys.Label IS NULL OR sys.Label = ''"}
EVENTS_WITHOUT_SUBJECT = (
    "If the real producer sends CloudEvents without a Service Bus subject, the rules for subject= drop them. To "
    f'receive them, add "{NO_SUBJECT_RULE}": {json.dumps(NO_SUBJECT)} to the subscription\'s rules in topology.json, '
    "and provision. If the subscription has sessions, deploy the edited file before you provision."
)
"""Advice for a trial message that has no subject. Adding one would make the trial pass, and hide the loss."""

type _Value = Annotated[str, Field(strict=True, min_length=1)]
type _Sql = Annotated[str, Field(strict=True, min_length=1, max_length=1024)]


@dataclass(frozen=True, slots=True, kw_only=True)
class CorrelationFilter:
    """A Service Bus correlation filter. A message matches if it has every value that is set here."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    label: _Value | None = None
    """The subject (label) to match. A publisher sets it with `OutboxMessage.subject`."""
    content_type: _Value | None = None
    correlation_id: _Value | None = None
    message_id: _Value | None = None
    reply_to: _Value | None = None
    reply_to_session_id: _Value | None = None
    session_id: _Value | None = None
    to: _Value | None = None
    properties: dict[_Value, str] | None = None
    """The application properties to match."""

    def __post_init__(self) -> None:
        if not any(getattr(self, each.name) for each in fields(self)):
            raise ValueError("A correlation filter needs at least one value, such as label.")


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleAction:
    """A SQL action, which changes the properties of a message that its rule has selected."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    sql_expression: _Sql


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """A subscription rule, which selects the messages that the subscription receives."""

    __pydantic_config__: ClassVar[ConfigDict] = FILE_FORMAT

    correlation_filter: CorrelationFilter | None = None
    sql_expression: _Sql | None = None
    """A SQL filter, such as `region = 'eu'`."""
    action: RuleAction | None = None

    def __post_init__(self) -> None:
        if (self.correlation_filter is None) == (self.sql_expression is None):
            raise ValueError("A rule needs either correlationFilter or sqlExpression.")

    @property
    def selected_subjects(self) -> list[str | None]:
        """The values of a message's subject that this rule selects. It is empty if the rule does anything else."""
        label = self.correlation_filter.label if self.correlation_filter else None
        if label and self == Rule(correlation_filter=CorrelationFilter(label=label)):
            return [label]
        return [None, ""] if self == Rule(sql_expression=NO_SUBJECT["sqlExpression"]) else []
