"""Tests how the optional topology.json is found, loaded and merged with the app's declarations."""

import json
import runpy
from datetime import timedelta

import pytest

from shared.app import DeclarationError, IdempotentApp, Topology, declarations_of

from ..bank import deposit

CONTENT = {"queues": {"q": {"defaultMessageTimeToLive": "P400DT1H0.5S", "requiresSession": True}}}


@pytest.fixture
def file(tmp_path):
    (tmp_path / "topology.json").write_text(json.dumps(CONTENT))
    return tmp_path / "topology.json"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_saved_on_windows_loads_and_round_trips(file, encoding):
    file.write_text(json.dumps(CONTENT), encoding=encoding)
    assert Topology.read(file).to_json()["queues"]["q"].items() >= CONTENT["queues"]["q"].items()


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{"queues": {}\n"topics": {}}', "topology.json: Invalid JSON at line 2, column 1: Expecting ','"),
        ('{"queues": {"q": {"defaultMessageTimeToLive": "P10675200D"}}}', "1 second to unlimited"),
        ('{"queues": {"q": {"lockDurations": "PT1M"}}}', "queues.q.lockDurations: Unknown setting"),
    ],
)
def test_an_invalid_file_names_the_cause(file, text, cause):
    file.write_text(text)
    with pytest.raises(DeclarationError, match=cause):
        IdempotentApp(topology=file)


@pytest.mark.parametrize("parent", ["IdempotentApp", "FunctionApp"])
def test_the_file_beside_the_entry_point_is_found(file, parent):
    (script := file.with_name("function_app.py")).write_text(
        "from azure.functions import FunctionApp\nfrom idempotent_consumers.app import *\n"
        f"app, part = {parent}(), IdempotentBlueprint()\npart.health()\napp.register_functions(part)"
    )
    assert declarations_of(runpy.run_path(script)["app"]).topology_file == file


def test_the_file_sets_retention_and_sessions_and_omissions_are_logged(file, required_options, caplog):
    app = IdempotentApp(database="bank", topology=file)
    with pytest.raises(DeclarationError, match="requiresSession False for queue 'q'"):
        app.on_queue("q", sessions=False, **required_options)(deposit)
    app.on_queue("q", publishes=[app.queue("q")], **required_options)(deposit)
    app.get_functions()
    consumer = app.runtime.consumers["q"].consumer
    assert consumer.placement.retention.duration == timedelta(days=814, hours=2, seconds=1)
    assert consumer.sessions.max_deliveries == 10
    assert consumer.publishes[0].requires_session
    assert Topology.read(file).destination("q").requires_session
    assert "topology.json lacks container 'accounts', index path /unsent/?" in caplog.text
    assert "`idempotent-consumers topology` to add them before you provision or deploy" in caplog.text
