"""The OpenAPI document says what the app does."""

import json

from shared import openapi
from tests.http_requests import form


def test_every_reference_leads_somewhere_and_members_are_those_of_a_request() -> None:
    """As a generator of clients reads it."""
    document = openapi.document()
    schemas = document["components"]["schemas"]
    references = {part.split('"')[0] for part in json.dumps(document).split("#/components/schemas/")[1:]}
    assert references == set(schemas)
    assert set(schemas["OrderForm"]["required"]) == set(json.loads(form()))
