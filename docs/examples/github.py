"""Counts the commits that are pushed to each GitHub repository.

GitHub puts the event's type and id in headers, and signs only the body. In the webhook's settings, choose the content
type `application/json` and a secret, and put that secret in the app setting `GitHubSecret`.

GitHub does not retry by itself, so redeliver the failed events after an outage. The signature includes no time, so a
request that is sent again after its marker has expired is counted again.
"""

from typing import Any

import azure.functions as func
from idempotent_consumers import Header, UnitOfWork
from idempotent_consumers.app import GitHubSignature, IdempotentApp

app = IdempotentApp(database="github")
repositories = app.container("repositories", partition_key="/repository")


@app.on_webhook(
    "webhooks/github",
    subject_from=Header("X-GitHub-Event"),
    subject="push",
    ignore=["*"],
    container=repositories,
    partition="repository.full_name",
    identity=Header("X-GitHub-Delivery"),
    max_body_bytes=25 * 2**20,  # GitHub's own limit
    verify=GitHubSignature(app.setting("GitHubSecret")),
    auth_level=func.AuthLevel.ANONYMOUS,
)
async def count_commits(push: dict[str, Any], work: UnitOfWork) -> None:
    commits = await work.get("commits") or {"id": "commits", "count": 0}
    work.upsert(commits | {"count": commits["count"] + len(push["commits"])})
