"""Builds the argument of an Event Grid trigger, in both schemas that a subscription can deliver."""

import json

import azure.functions as func
import pytest
from azure.functions.eventgrid import EventGridEventInConverter
from azure.functions.meta import Datum

_NEEDS_CLOUD_EVENTS = pytest.mark.skipif(not hasattr(func, "CloudEvent"), reason="This SDK reads no CloudEvents.")
EVENT_SCHEMAS = ["Event Grid", pytest.param("CloudEvents", marks=_NEEDS_CLOUD_EVENTS)]


def grid_event(schema, source):
    envelope = {"specversion": "1.0", "source": source} if schema == "CloudEvents" else {"topic": source}
    event = envelope | {"id": "1001", "data": {}}
    return EventGridEventInConverter.decode(Datum(json.dumps(event), "json"), trigger_metadata={})
