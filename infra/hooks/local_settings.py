"""Write .azure/<environment>/settings.json, which tells the `idempotent-consumers` CLI where the services are.

Some commands run handlers with these settings, so the file holds only values that were read from Azure. A value that is
secret or cannot be read is left out.
"""

import json
import re
from pathlib import Path

import azd
import deployed

_OUTPUTS = {
    "storage": "AzureWebJobsStorage__accountName",
    "serviceBus": "ServiceBusConnection__fullyQualifiedNamespace",
    "eventHubs": "EventHubConnection__fullyQualifiedNamespace",
    "cosmos": "CosmosConnection__accountEndpoint",
}
_TELEMETRY = "APPLICATIONINSIGHTS_CONNECTION_STRING"
_SECRET_NAME = re.compile(r"secret|password|token|credential|keys?$", re.IGNORECASE)
_SECRET_VALUE = re.compile(r"^\s*(@Microsoft\.|akvs://)|(key|password|pwd|secret|sig|code)=|://[^/\s]*@", re.IGNORECASE)


def own_settings() -> dict[str, str]:
    """Return the deployed values of the entries of `appSettings`, as far as the signed-in identity may read them."""
    values: dict[str, str] = {}
    try:
        if app := deployed.function_app():
            try:
                current = deployed.app_settings(app)
            except OSError as error:  # The roles of an operator do not allow this.
                print(f"Could not read the function app's settings ({error}).")
                return dict(deployed.last_provisioning(app).record.get("names", {}))
            declared, names = azd.deployment().get("appSettings", {}), azd.name_settings()
            for name, value in current.items():
                is_secret = _SECRET_VALUE.search(value) or (_SECRET_NAME.search(name) and name not in names)
                if (name in declared and not is_secret) or azd.DISABLED.fullmatch(name):
                    values[name] = value
    except OSError as error:
        print(f"Could not read what is deployed ({error}).")
    return values


def main() -> None:
    # `azd provision --preview` also runs this hook, but creates nothing, so the deployment outputs may be empty.
    if not (storage := azd.value(_OUTPUTS["storage"])):
        print(
            "Nothing is provisioned, so there are no settings to write. To join an environment, run `azd env refresh`."
        )
        return
    deployment = azd.deployment()
    values = {"FUNCTIONS_WORKER_RUNTIME": "python", _OUTPUTS["storage"]: storage, _TELEMETRY: azd.value(_TELEMETRY)}
    for service, output in _OUTPUTS.items():
        default, _, suffix = output.partition("__")
        if address := azd.value(output):
            names = deployment.get("connections", {}).get(service, [default])
            values |= {f"{name}__{suffix}": address for name in names}
    values |= own_settings()
    content = {"IsEncrypted": False, "DeployedValues": True, "AppUrl": azd.value("SERVICE_API_URI"), "Values": values}
    path = Path(".azure", azd.value("AZURE_ENV_NAME"), "settings.json")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    path.chmod(0o600)
    path.write_text(json.dumps(content, indent=2) + "\n", encoding="utf-8")
    print(f"Wrote {path}. Operator commands use it while this azd environment is selected.")
    if left_out := [name for name in deployment.get("appSettings", {}) if name not in values]:
        print(f"Left out because the deployed value is secret or unknown: {', '.join(left_out)}.")


if __name__ == "__main__":
    main()
