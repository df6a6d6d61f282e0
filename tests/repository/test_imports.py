"""Checks what import-linter cannot: folders of the core may import each other, but modules may not."""

from graphlib import TopologicalSorter

import grimp


def test_no_modules_of_the_core_import_each_other_in_a_ring():
    graph = grimp.build_graph("shared", cache_dir=None)  # includes imports under TYPE_CHECKING
    modules = graph.find_descendants("shared.idempotency")
    imports = {module: graph.find_modules_directly_imported_by(module) for module in modules}
    in_order = set(TopologicalSorter(imports).static_order())  # raises CycleError, which names the ring
    assert "shared.idempotency.consumer" in in_order
