"""Says what each kind of trigger does with a failed invocation, and reads the bindings of an Azure function."""

import json
from collections.abc import Mapping
from typing import Any

from azure.functions.decorators.function_app import Function

SKIPPING = ("eventHubTrigger", "cosmosDBTrigger", "kafkaTrigger")
"""The triggers that move their checkpoint past a batch whose invocation has failed."""
STREAMS = (*SKIPPING, "sqlTrigger")
"""The triggers in which a failed invocation holds up the later items."""
DROPPING = (*STREAMS, "timerTrigger")
"""The triggers that have no dead-letter queue, so that a message is lost when its retries end."""
ACKNOWLEDGING = (*DROPPING, "queueTrigger", "serviceBusTrigger", "eventGridTrigger", "blobTrigger")
"""The triggers that take a normal return to mean that the message has been processed."""
BROKERS = ("queueTrigger", "serviceBusTrigger", "eventHubTrigger")
"""The triggers whose messages have a body and a broker's metadata."""

type Triggers = Mapping[Function, Mapping[str, Any]]


def bindings_of(function: Function) -> dict[str, Mapping[str, Any]]:
    """Return the bindings as the host receives them, by parameter."""
    return {each["name"]: each for each in map(json.loads, function.get_raw_bindings())}


def is_binary(trigger: Mapping[str, Any]) -> bool:
    """Whether the host passes the trigger's message as bytes, and not as text."""
    return str(trigger.get("dataType")).lower() == "binary"


def has_cardinality_many(trigger: Mapping[str, Any]) -> bool:
    return str(trigger.get("cardinality")).upper() == "MANY"


def has_other_items(trigger: Mapping[str, Any]) -> bool:
    """Whether a failed invocation would harm other items of a batch or stream."""
    return trigger["type"] in STREAMS or has_cardinality_many(trigger)


def replaces_metadata(trigger: Mapping[str, Any]) -> bool:
    """Whether the host lets the fields of a JSON body replace the message's metadata. It never does in a batch."""
    return trigger["type"] in BROKERS and not is_binary(trigger) and not has_cardinality_many(trigger)


def is_single_queue(trigger: Mapping[str, Any]) -> bool:
    """Whether the trigger reads a queue, one message at a time. Only then can a parked message be resubmitted."""
    return "queueName" in trigger and not has_cardinality_many(trigger)


def retries_without_limit(function: Function) -> bool:
    retry = function.get_settings_dict("retry_policy") or {}
    return str(retry.get("max_retry_count")).strip() == "-1"
