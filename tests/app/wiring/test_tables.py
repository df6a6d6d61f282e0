"""Tests apps that store their documents in Table storage instead of a Cosmos DB container."""

import azure.functions as func
import pytest

from shared.app import DeclarationError, IdempotentApp, IdempotentBlueprint, Service, Topology
from shared.idempotency import Effect, Reason
from shared.operations.project.topology_file import plan_update
from shared.testing import Harness


def with_table(app, name="notes", **options):
    table = app.table(name, partition_key="/owner")

    @app.on_queue(name, container=table, partition="owner", function_name=name, **options)
    async def note(message: dict, work):
        work.create({"id": "note", "text": "x" * message["size"]})

    return app


@pytest.fixture
def app():
    return IdempotentApp(topology=Topology())


def function_names(app):
    return [each.get_function_name() for each in app.get_functions()]


def test_a_table_needs_storage_and_a_purge_timer_but_no_cosmos_db(app):
    assert with_table(app).declarations.services == {Service.SERVICE_BUS, Service.STORAGE}
    assert function_names(app) == ["notes", "purge_tables", "purge_copies"]


def test_independent_blueprints_each_have_a_purge_timer():
    plain = func.FunctionApp()
    for name in ("one", "two"):
        plain.register_functions(with_table(IdempotentBlueprint(topology=Topology()), name))
    assert function_names(plain) == [
        *("one", "purge_tables_one", "purge_copies_one"),
        *("two", "purge_tables_two", "purge_copies_two"),
    ]


def test_publishes_and_effects_are_refused(app):
    for name, value in {"publishes": app.topic("events"), "effects": Effect(name="charge")}.items():
        with pytest.raises(DeclarationError, match=f"{name}= needs .* Use app.container"):
            with_table(app, **{name: [value]})


@pytest.mark.parametrize("name", ["ab", "my-notes", "1st", "x" * 64, "tables", "parkedevents", "Notes"])
def test_an_unusable_name_is_refused(app, name):
    with pytest.raises(DeclarationError, match=r"tables.*Input should be"):
        with_table(app).table(name, partition_key="/owner")


def test_a_deployed_container_does_not_silently_become_a_table():
    deployed = Topology.from_json({"containers": {"notes": {"partitionKeyPath": "/owner"}}})
    with pytest.raises(DeclarationError, match="markers do not move"):
        with_table(IdempotentApp(topology=deployed))


def test_the_topology_file_gets_tables_and_keeps_others(tmp_path):
    (tmp_path / "topology.json").write_text('{"tables": {"old": {"partitionKeyPath": "/id"}}}')
    update = plan_update(with_table(IdempotentBlueprint()), tmp_path)
    update.write()
    written = Topology.read(update.path)
    assert (list(written.tables), written.containers, update.undeclared) == (["old", "notes"], {}, ["tables.old"])


async def test_the_harness_is_as_strict_as_a_table(app):
    harness = Harness(with_table(app))
    assert (await harness.send("notes", {"owner": "a", "size": 500_000})).reason is Reason.TOO_LARGE
