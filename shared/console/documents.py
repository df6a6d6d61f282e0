"""Serves the pages that list and show business documents, and the form that writes them to local services.

For a deployed environment, a list shows only partitions and ids. The operator asks for a document by opening it.
"""

import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from aiohttp import web

from ..idempotency.database.partition_key import PartitionKey
from ..operations.database import documents
from ..operations.database.seeding import StaleDocument, put_documents
from ..operations.errors import Gaps, InvalidRequest, ServiceUnavailable
from ..operations.shown import version_of
from .forms import page_number
from .rendering import PageGroup, explanation, url_of

_LIMIT = 100


class DocumentPages(PageGroup):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/documents", self._list),
            web.get("/documents/one", self._document),
            web.post("/documents", self._put),
        ]

    async def _list(
        self, request: web.Request, error: str = "", draft: str = "", status: int = HTTPStatus.OK
    ) -> web.Response:
        """`draft` is what was typed into the form, if saving it has failed with `error`."""
        services, gaps = self._services, Gaps()
        names = documents.container_names(services)
        written = request.query.get("written", "")
        values: dict[str, Any] = {"gaps": gaps, "containers": names, "written": written, "draft": draft}
        if names:
            container = documents.declared_container(services, request.query.get("container") or names[0])
            key, partition = documents.key_of(services, container), request.query.get("partition", "")
            number = page_number(request.query)
            values |= {"container": container, "key": key, "partition": partition, "example": _example(key)}
            values |= {"listing": None, "preview": documents.preview, "number": number}
            try:
                checked = documents.checked_partition(services, container, partition) if partition else None
                skip = (number - 1) * _LIMIT
                values["listing"] = await documents.list_documents(services, container, checked, _LIMIT, gaps, skip)
            except (InvalidRequest, ServiceUnavailable) as failure:  # Keep the forms, with what was typed into them.
                if not error:
                    status, error = explanation(failure)
        return self._render(request, "documents.html", values | {"error": error}, status)

    async def _document(self, request: web.Request) -> web.Response:
        container, partition, id = self._addressed(request)
        document = await documents.read_document(self._services, container, partition, id)
        status = HTTPStatus.OK if document else HTTPStatus.NOT_FOUND
        return self._document_page(request, document, {}, status)

    def _addressed(self, request: web.Request) -> tuple[str, str, str]:
        """Return the container, partition and id that the query string names."""
        services, query = self._services, request.query
        container = documents.declared_container(services, query.get("container", ""))
        partition = documents.checked_partition(services, container, query.get("partition", ""))
        return container, partition, documents.checked_id(query.get("id", ""))

    def _document_page(
        self, request: web.Request, document: dict[str, Any] | None, given: Mapping[str, Any], status: int
    ) -> web.Response:
        container, partition, id = self._addressed(request)
        values = {
            "container": container,
            "partition": partition,
            "id": id,
            "text": documents.as_text(document) if document else None,
            "version": version_of(document),
            "error": "",
            "is_stale": False,
        }
        return self._render(request, "document.html", {**values, **given}, status)

    async def _put(self, request: web.Request) -> web.Response:
        """Save the form of the list page, or the editor of the document that the query string names."""
        container = documents.declared_container(self._services, request.query.get("container", ""))
        form = await request.post()
        text, version = str(form.get("documents", "")), str(form.get("version", ""))
        shown = {version_of(*self._addressed(request)[1:]): version} if version else {}

        try:
            written = await put_documents(self._services, container, text.encode(errors="surrogatepass"), shown=shown)
        except (InvalidRequest, ServiceUnavailable) as error:
            status, cause = explanation(error)
            if not version:
                return await self._list(request, cause, text, status)

            current = await documents.read_document(self._services, *self._addressed(request))
            # Only a page that reports the conflict may let the next Save replace the newer document.
            kept = {"is_stale": True} if isinstance(error, StaleDocument) else {"version": version}
            return self._document_page(request, current, {"error": cause, "draft": text} | kept, status)

        partitions = {each.partition for each in written}
        partition = partitions.pop() if len(partitions) == 1 else ""
        listing = url_of(request, "documents", container=container, partition=partition, written=len(written))
        raise web.HTTPSeeOther(listing)


def _example(key: PartitionKey) -> str:
    """Return the smallest document that a container with this partition key accepts."""
    return json.dumps(key.fill({"id": "example"}, key.placeholder("example")))
