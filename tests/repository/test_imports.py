"""Checks what import-linter cannot: folders of the core and of `app` may import each other, but modules may not."""

from graphlib import TopologicalSorter

import grimp
import pytest


@pytest.mark.parametrize("package", ["shared.idempotency", "shared.app"])
def test_no_modules_import_each_other_in_a_ring(package):
    graph = grimp.build_graph("shared", cache_dir=None)  # includes imports under TYPE_CHECKING
    modules = graph.find_descendants(package)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in modules}
    in_order = set(TopologicalSorter(imports).static_order())  # raises CycleError, which names the ring
    assert f"{package}.errors" in in_order
