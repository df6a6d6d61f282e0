"""Write .azure/<environment>/settings.json, which tells the `idempotent-consumers` CLI where the services are.

The file contains service addresses, but no access keys.
"""

import json
from pathlib import Path

import azd

_OUTPUTS = {
    "storage": "AzureWebJobsStorage__accountName",
    "serviceBus": "ServiceBusConnection__fullyQualifiedNamespace",
    "eventHubs": "EventHubConnection__fullyQualifiedNamespace",
    "cosmos": "CosmosConnection__accountEndpoint",
}
_TELEMETRY = "APPLICATIONINSIGHTS_CONNECTION_STRING"


def main() -> None:
    # `azd provision --preview` also runs this hook, but creates nothing, so the deployment outputs may be empty.
    if not (storage := azd.value(_OUTPUTS["storage"])):
        print("Nothing is provisioned, so there are no settings to write.")
        return
    deployment = azd.deployment()
    values = {"FUNCTIONS_WORKER_RUNTIME": "python", _OUTPUTS["storage"]: storage, _TELEMETRY: azd.value(_TELEMETRY)}
    for service, output in _OUTPUTS.items():
        default, _, suffix = output.partition("__")
        if address := azd.value(output):
            names = deployment.get("connections", {}).get(service, [default])
            values |= {f"{name}__{suffix}": address for name in names}
    # Write the default of each custom setting, not its deployed value, so that a developer's machine does not call the
    # external systems of a deployed environment.
    for name, setting in deployment.get("appSettings", {}).items():
        values[name] = setting.get("default", "")
        values |= {f"AzureWebJobs.{function}.Disabled": "true" for function in setting.get("requiredBy", [])}
    values |= azd.name_settings()  # The commands need the real names of the queues, containers and so on.
    path = Path(".azure", azd.value("AZURE_ENV_NAME"), "settings.json")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps({"IsEncrypted": False, "Values": values}, indent=2) + "\n", encoding="utf-8")
    print(f"Wrote {path}. Operator commands use it while this azd environment is selected.")


if __name__ == "__main__":
    main()
