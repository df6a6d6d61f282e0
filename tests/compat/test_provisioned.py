"""Tests that today's hooks read the record that a release's templates wrote."""

import json
from pathlib import Path

from tests.compat.recorded import files_under
from tests.infra.conftest import project, resource_manager  # noqa: F401
from tests.infra.test_moves import COSMOS, ENDPOINT, azure, refusal  # noqa: F401


def test_a_consumer_may_not_leave_the_container_that_a_release_recorded(azure):  # noqa: F811
    files = files_under("5b8ac02e", "keyed/")
    azure.provisioned({COSMOS: ENDPOINT}, outputs={"PROVISIONED": files["PROVISIONED"]})

    # The old container stays, so only the consumer's record shows the move.
    topology = json.loads(files["topology.json"])
    topology["containers"]["invoices"] = topology["containers"]["orders"]
    topology["deployment"]["keys"]["sales/billing"]["container"] = "invoices"
    Path("topology.json").write_text(json.dumps(topology))

    assert "from the container 'orders' to 'invoices'" in refusal()
