import json

from shared import openapi
from tests.support.http_requests import form


def test_references_resolve_and_required_fields_match_a_real_request() -> None:
    document = openapi.document()
    schemas = document["components"]["schemas"]
    references = {part.split('"')[0] for part in json.dumps(document).split("#/components/schemas/")[1:]}
    assert references == set(schemas)
    assert set(schemas["OrderForm"]["required"]) == set(json.loads(form()))


def test_the_released_file_is_up_to_date() -> None:
    assert openapi.FILE.read_text(encoding="utf-8") == openapi.text(), "Run `python -m shared.openapi`."
