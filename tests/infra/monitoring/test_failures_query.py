"""The local monitor imitates the query of `status` in Python. The KQL engine must give the same failures."""

from local.monitor.failures import Failures
from local.monitor.items import Line

from ..tree import ROOT
from .azure_monitor import Workspace
from .recording import MINUTE, START

FAILED = {"event": "FunctionFailed", "outcome": "failed", "error": "Denied"}
CODED = {"code": "OverQuota", "summary": "Full"}
RECORDS = [
    FAILED | {"consumer": "scans", "part": "partition 0"},
    FAILED | {"consumer": "scans", "part": "partition 1"},
    {"event": "FunctionRecovered", "outcome": "recovered", "consumer": "scans", "part": "partition 1"},
    FAILED | {"consumer": "portal"},
    {"event": "DeliveryEnded", "outcome": "rejected", "consumer": "portal"},
    {"event": "DeliveryEnded", "outcome": "failed", "consumer": "portal", "messageId": "m", "error": "KeyError"},
    FAILED | {"container": "orders"},
    {"event": "RelayRetrying", "container": "orders", "destination": "news", "error": "Busy", **CODED},
    FAILED | {"function": "sweep_outbox"},
]
EXPECTED = {
    ("scans", "#partition 0", "FunctionFailed", "Denied"),
    ("portal", "#", "FunctionFailed", "Denied"),
    ("portal", "m", "DeliveryEnded", "KeyError"),
    ("orders", "", "RelayRetrying", "Denied"),
    ("orders", "news", "RelayRetrying", "Busy"),
}
LISTS = {"consumers": '["scans", "portal", "orders"]', "outcomes": '["failed"]', "ids": "[]"}
SINCE = "2000-01-01T00:00:00Z"


def test_the_query_finds_the_failures_that_have_not_ended():
    rows = [
        {"kind": "MessageData", "timestamp": START + minute * MINUTE, "customDimensions": fields}
        for minute, fields in enumerate(RECORDS)
    ]
    query = f"let since = datetime({SINCE});\n"
    query += "".join(f"let {name} = dynamic({values});\n" for name, values in LISTS.items())
    query += (ROOT / "shared/operations/environment/queries/failures.kql").read_text()

    found = Workspace(rows).query(query, len(RECORDS))
    assert {(row["consumer"], row["messageId"], row["event"], row["error"]) for row in found} == EXPECTED
    assert {(row["code"], row["summary"]) for row in found} == {("", ""), ("OverQuota", "Full")}


def test_the_local_monitor_finds_the_same():
    failures = Failures()
    for minute, fields in enumerate(RECORDS):
        failures.add(Line(log=True, members={"time": (START + minute * MINUTE).isoformat(), "fields": fields}))
    rows = failures.rows(SINCE, **LISTS)
    assert {tuple(row[:4]) for row in rows} == EXPECTED
    assert {tuple(row[5:7]) for row in rows} == {("", ""), ("OverQuota", "Full")}
