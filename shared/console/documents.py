"""Serves the pages that list and show business documents, and the form that writes them to local services.

For a deployed environment, a list shows only partitions and ids. The operator asks for a document by opening it.
"""

import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from aiohttp import web

from ..idempotency.storage.partition_key import PartitionKey
from ..operations.database import documents
from ..operations.database.seeding import put_documents
from ..operations.environment.services import Services
from ..operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from .rendering import Renderer, explanation

_LIMIT = 100


class DocumentPages:
    def __init__(self, services: Services, renderer: Renderer) -> None:
        self._services = services
        self._render = renderer.page

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/documents", self._list),
            web.get("/documents/one", self._document),
            web.post("/documents", self._put),
        ]

    async def _list(self, request: web.Request) -> web.Response:
        written = request.query.get("written", "")
        return await self._list_page(request, {"written": written if written.isdecimal() else ""})

    async def _list_page(
        self, request: web.Request, given: Mapping[str, Any], status: int = HTTPStatus.OK
    ) -> web.Response:
        services, gaps = self._services, Gaps()
        names = documents.container_names(services)
        values: dict[str, Any] = {"gaps": gaps, "containers": names, "written": "", "error": "", "draft": "", **given}
        if names:
            container = documents.declared_container(services, request.query.get("container") or names[0])
            key, partition = documents.key_of(services, container), request.query.get("partition", "")
            values |= {"container": container, "key": key, "partition": partition, "example": _example(key)}
            values |= {"listing": None, "preview": documents.preview}
            try:
                checked = documents.checked_partition(services, container, partition) if partition else None
                values["listing"] = await documents.list_documents(services, container, checked, _LIMIT, gaps)
            except (InvalidRequest, ServiceUnavailable) as error:  # Keep the forms, with what was typed into them.
                if not values["error"]:
                    status, values["error"] = explanation(error)
        return self._render(request, "documents.html", values, status)

    async def _document(self, request: web.Request) -> web.Response:
        services, query = self._services, request.query
        container = documents.declared_container(services, query.get("container", ""))
        partition = documents.checked_partition(services, container, query.get("partition", ""))
        id = documents.checked_id(query.get("id", ""))
        document = await documents.read_document(services, container, partition, id)
        text = documents.as_text(document) if document else None
        values = {"container": container, "partition": partition, "id": id, "text": text}
        return self._render(request, "document.html", values, HTTPStatus.OK if document else HTTPStatus.NOT_FOUND)

    async def _put(self, request: web.Request) -> web.Response:
        container = documents.declared_container(self._services, request.query.get("container", ""))
        text = str((await request.post()).get("documents", ""))
        try:
            written = await put_documents(self._services, container, text.encode(errors="surrogatepass"))
        except (InvalidRequest, ServiceUnavailable) as error:
            status, cause = explanation(error)
            return await self._list_page(request, {"error": cause, "draft": text}, status)
        partitions = {each.partition for each in written}
        query = {"container": container, "partition": partitions.pop() if len(partitions) == 1 else ""}
        raise web.HTTPSeeOther(request.rel_url.with_query(query | {"written": str(len(written))}))


def _example(key: PartitionKey) -> str:
    """Return the smallest document that a container with this partition key accepts."""
    return json.dumps(key.fill({"id": "example"}, key.placeholder("example")))
