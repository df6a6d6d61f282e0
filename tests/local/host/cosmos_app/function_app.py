"""An app that does with each page what one of its documents says, and writes down what it saw."""

import json

import azure.functions as func

from tests.support.recording import is_first, record, released, releasing

app = func.FunctionApp()
app.register_functions(releasing)
WATCHED = {
    "arg_name": "documents",
    "connection": "Database",
    "database_name": "shop",
    "container_name": "%WATCHED%",
    "lease_container_name": "%LEASES%",
    "create_lease_container_if_not_exists": True,
    "feed_poll_delay": 20,
}


def write_down(documents: func.DocumentList, context: func.Context, **more: object) -> None:
    record(
        function=context.function_name,
        documents=[json.loads(document.to_json()) for document in documents],
        retries=context.retry_context.retry_count,
        **more,
    )


async def act(documents: func.DocumentList, context: func.Context) -> None:
    write_down(documents, context)
    for document in documents:
        match document.get("do"):
            case "raise" if context.retry_context.retry_count < document.get("until", 1_000):
                raise ValueError("no such shelf")
            case "hold":
                await released.wait()
                write_down(documents, context, released=True)
            case "hold-once" if is_first(f"{context.function_name}.{document['id']}"):
                await released.wait()


@app.cosmos_db_trigger(**WATCHED, lease_container_prefix="plain", start_from_beginning=True)
async def plain(documents: func.DocumentList, context: func.Context) -> None:
    await act(documents, context)


@app.cosmos_db_trigger(
    **WATCHED, lease_container_prefix="stubborn", start_from_beginning=True, max_items_per_invocation=2
)
@app.retry(strategy="fixed_delay", max_retry_count="-1", delay_interval="01:00:00")
async def stubborn(documents: func.DocumentList, context: func.Context) -> None:
    await act(documents, context)


@app.cosmos_db_trigger(**WATCHED, lease_container_prefix="late")
async def late(documents: func.DocumentList, context: func.Context) -> None:
    await act(documents, context)
