"""What Core Tools does with local.settings.json: StartHostAction."""

import json

from local.stack import core_tools


def test_key_vault_references_are_withheld_because_core_tools_resolves_them(tmp_path):
    own = {"Billing": "@Microsoft.KeyVault(VaultName=example;SecretName=bus)", "Currency": "EUR"}
    (tmp_path / "local.settings.json").write_text(json.dumps({"Values": own}))
    with core_tools.prepared(tmp_path, {}, tmp_path) as tools:
        assert json.loads((tools.folder / "local.settings.json").read_text())["Values"] == {"Currency": "EUR"}
