"""The Cosmos DB trigger of the real host: the requests of the .NET change feed processor in gateway mode."""

import base64
import hmac
import json
import re
from email.utils import formatdate
from types import SimpleNamespace
from urllib.parse import quote

import aiohttp
import pytest

from local.cosmos import Cosmos

TOPOLOGY = {"database": "app", "leaseContainer": "leases", "containers": {"orders": {"partitionKeyPath": "/id"}}}
ORDERS, LEASES = "dbs/app/colls/orders", "dbs/app/colls/leases"
RANGE = "x-ms-documentdb-partitionkeyrangeid"
FEED = {"A-IM": "Incremental Feed", "x-ms-max-item-count": "-1"}
PREFIX = "relay127.0.0.1_QA+-AA==_QA+-AIAAAAE="  # host name and resource ids, which are base64
LEASE = {"id": f"{PREFIX}..0", "LeaseToken": "0", "Owner": None, "ContinuationToken": None, "properties": {}}


@pytest.fixture
async def call(tmp_path):
    (file := tmp_path / "topology.json").write_text(json.dumps(TOPOLOGY))
    async with Cosmos.serving(topology=file) as cosmos, aiohttp.ClientSession(cosmos.endpoint) as http:

        async def signed(method, path, headers=None, body=None, *, rid=None):
            parts, date = path.split("/"), formatdate(usegmt=True)
            kind, link = (parts[-1], "/".join(parts[:-1])) if len(parts) % 2 else (parts[-2], path)
            text = f"{method.lower()}\n{kind}\n{rid.lower() if rid else link}\n{date.lower()}\n\n"
            signature = base64.b64encode(hmac.digest(base64.b64decode(cosmos.key), text.encode(), "sha256")).decode()
            headers = {
                "authorization": quote(f"type=master&ver=1.0&sig={signature}"),
                "x-ms-date": date,
                **(headers or {}),
            }
            async with http.request(method, f"/{path}", headers=headers, json=body) as response:
                content = await response.json(content_type=None)
                return SimpleNamespace(status=response.status, headers=response.headers, body=content)

        yield signed


def item(name, etag=None):
    condition = {"If-Match": etag} if etag else {}
    return {"x-ms-documentdb-partitionkey": json.dumps([name]), "Prefer": "return=minimal", **condition}


def decoded(rid):
    return base64.b64decode(rid, b"+-", validate=True)


async def test_the_account_has_a_query_engine_configuration(call):
    account = (await call("GET", "")).body
    assert json.loads(account["queryEngineConfiguration"])["maxSqlQueryInputLength"] == 262144
    assert account["writableLocations"][0]["databaseAccountEndpoint"].startswith("http://127.0.0.1:")


async def test_key_ranges_are_read_by_resource_id_until_not_modified(call):
    rid = (await call("GET", ORDERS)).body["_rid"]
    assert (len(decoded(rid)), decoded(rid)[4] >> 7) == (8, 1)  # otherwise ResourceId.Parse sees a user
    path = f"dbs/{base64.b64encode(decoded(rid)[:4], b'+-').decode()}/colls/{rid}/pkranges"
    page = await call("GET", path, FEED, rid=rid)
    [only] = page.body["PartitionKeyRanges"]
    assert (only["id"], only["minInclusive"], only["maxExclusive"]) == ("0", "", "FF")
    assert (decoded(only["_rid"])[:8], decoded(only["_rid"])[15] >> 4) == (decoded(rid), 5)
    end = await call("GET", path, FEED | {"If-None-Match": page.headers["etag"]}, rid=rid)
    assert (end.status, end.headers["etag"]) == (304, page.headers["etag"])


async def test_one_host_gets_the_initialization_lock(call):
    assert (await call("GET", f"{LEASES}/docs/{PREFIX}.info", item(f"{PREFIX}.info"))).status == 404
    name = f"{PREFIX}.lock"
    first, second = [await call("POST", f"{LEASES}/docs", item(name), {"id": name, "ttl": 30}) for _ in range(2)]
    assert (first.status, second.status) == (201, 409)
    assert (await call("DELETE", f"{LEASES}/docs/{name}", item(name, first.headers["etag"]))).status == 204


@pytest.mark.parametrize("key_range", ["0", "{rid},0"])
async def test_leases_are_listed_with_a_query_plan(call, key_range):
    for document in (LEASE, {"id": f"{PREFIX}.info"}):
        await call("POST", f"{LEASES}/docs", item(document["id"]), document)
    query = {"query": "SELECT * FROM c WHERE STARTSWITH(c.id, 'PREFIX..')".replace("PREFIX", PREFIX)}
    headers = {"Content-Type": "application/query+json"}
    plan = (await call("POST", f"{LEASES}/docs", headers | {"x-ms-cosmos-is-query-plan-request": "True"}, query)).body
    assert plan["queryRanges"] == [{"min": "", "max": "FF", "isMinInclusive": True, "isMaxInclusive": False}]
    assert plan["queryInfo"].items() >= {"distinctType": "None", "rewrittenQuery": "", "hasSelectValue": False}.items()

    rid = (await call("GET", LEASES)).body["_rid"]
    headers |= {"x-ms-documentdb-isquery": "True", RANGE: key_range.format(rid=rid)}
    page = await call("POST", f"{LEASES}/docs", headers, query)
    assert [lease["id"] for lease in page.body["Documents"]] == [LEASE["id"]]
    assert re.fullmatch(r"0:-1#\d+", page.headers["x-ms-session-token"])
    assert (page.headers["x-ms-content-path"], page.headers["x-ms-alt-content-path"]) == (rid, LEASES)


async def test_a_key_range_of_another_container_is_gone(call):
    rid = (await call("GET", LEASES)).body["_rid"]
    assert (await call("GET", f"{ORDERS}/docs", FEED | {RANGE: f"{rid},0"})).status == 410


@pytest.mark.parametrize("start", [{}, {"If-None-Match": "*"}, {"If-Modified-Since": "Mon, 01 Jan 2024 00:00:00 GMT"}])
async def test_read_checkpoint_and_resume(call, start):
    name, feed = LEASE["id"], FEED | {RANGE: "0"}
    lease = await call("POST", f"{LEASES}/docs", item(name), LEASE)
    empty = await call("GET", f"{ORDERS}/docs", feed | start)
    assert empty.status == 304
    await call("POST", f"{ORDERS}/docs", item("o1"), {"id": "o1"})
    page = await call("GET", f"{ORDERS}/docs", feed | {"If-None-Match": empty.headers["etag"]})
    assert [document["id"] for document in page.body["Documents"]] == ["o1"]

    path, checkpoint = f"{LEASES}/docs/{name}", LEASE | {"ContinuationToken": page.headers["etag"]}
    saved, stale = [await call("PUT", path, item(name, lease.headers["etag"]), checkpoint) for _ in range(2)]
    assert (saved.status, saved.body, stale.status) == (200, None, 412)
    stored = (await call("GET", path, item(name))).body
    assert stored["_etag"] == saved.headers["etag"]
    assert (await call("GET", f"{ORDERS}/docs", feed | {"If-None-Match": stored["ContinuationToken"]})).status == 304


async def test_the_lease_container_is_created_without_a_partition_key_version(call):
    """`createLeaseContainerIfNotExists` sends this definition."""
    definition = {"id": "new", "defaultTtl": -1, "partitionKey": {"paths": ["/id"], "kind": "Hash"}}
    assert (await call("POST", "dbs/app/colls", body=definition)).status == 201
    key = {"x-ms-documentdb-partitionkey": json.dumps([LEASE["id"]])}
    assert (await call("POST", "dbs/app/colls/new/docs", key, LEASE)).status == 201
    assert (await call("PUT", "dbs/app/colls/new", body=definition)).status == 200
