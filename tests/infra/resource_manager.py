"""A fake Resource Manager for the hooks. It serves the responses that a test sets, and can apply a deployment."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import quote

from .arm import Deployment
from .rule_models import Subscription, deletes_default

SITES = "/subscriptions/s/resourceGroups/rg-dev/providers/Microsoft.Web/sites"
APP = f"{SITES}/app"
SETTINGS = f"{APP}/config/appsettings/list"
_DATABASES = "Microsoft.DocumentDB/databaseAccounts/cosmos/sqlDatabases"
"""The hooks take the account's name from its endpoint, which arm.py gives every account alike."""
DATABASES = f"/subscriptions/s/resourceGroups/rg-dev/providers/{_DATABASES}"
HISTORY = "/subscriptions/s/providers/Microsoft.Resources/deployments"
VAULTS = "/subscriptions/s/providers/Microsoft.KeyVault/vaults"


def vault(name, rbac=True):
    id = f"/subscriptions/s/resourceGroups/rg-keys/providers/Microsoft.KeyVault/vaults/{name}"
    return {"id": id, "name": name, "properties": {"enableRbacAuthorization": rbac}}


def writes_to(namespace_id, deployment):
    """List what a deployment would write in a namespace, in its resource group, or with a reference to it."""
    group, name = namespace_id.split("/")[4::4]
    resources = [one for one in deployment.resources if one["type"] != "Microsoft.Web/sites"]  # It has the address.
    return [*(deployment.groups & {group}), *(one["type"] for one in resources if name in json.dumps(one))]


def _providers(group):
    return f"/subscriptions/s/resourceGroups/{group}/providers"


class ScopeLocked(Exception):
    """A delete lock has refused a deletion."""


class ResourceManager(dict):
    """Maps a URL path to a status code, a resource's properties, or a list that is served one item to a page."""

    def __init__(self):
        super().__init__()
        self.url = ""
        self.changes = []
        """Each provisioning, upload and deletion, with its resource group."""
        self.inputs = {}
        """The template and parameters of each group's last deployment, if it succeeded."""
        self.outputs = {}
        """The outputs of each deployment, by its name."""
        self.groups = {}
        """The resource group that each deployment has created, by the deployment's name."""
        self.workspaces = {}
        """The Log Analytics workspace of each group, as its type and name."""
        self.locks = {}
        """The resources of each group that have a delete lock, in the same form."""
        self.fails_at = None
        """The end of a resource type. The next deployment fails when it comes to such a resource."""
        self.denied = set()
        """The paths that the hooks may not read, although the fake azd still sees their content."""
        self.read_only = []
        """The ids of other teams' namespaces. A deployment or a request that would write to one fails."""
        self.refused = []
        """Those writes."""
        self._subscriptions = {}

    def deploy(self, template, parameters, name, tags):
        """Create the resources that azd and the hooks use, and return whether the deployment succeeded."""
        deployment = Deployment(template, **parameters)
        (group,) = deployment.of("/resourceGroups")
        self.changes.append(("provision", group))
        self.inputs.pop(group, None)
        self.groups[name] = group
        shown = {
            key: None if declared["type"] == "securestring" else parameters.get(key, declared.get("defaultValue"))
            for key, declared in template["parameters"].items()
        }

        if writes := [write for namespace in self.read_only for write in writes_to(namespace, deployment)]:
            self.refused += writes
            return False

        for resource in deployment.resources:
            if self.fails_at and resource["type"].endswith(self.fails_at):
                self.fails_at = None
                self.record(name, tags, shown, state="Failed")
                return False
            if resource["type"] == "Microsoft.Web/sites":
                self._create_app(group, resource)
            elif resource["type"].endswith("/sqlDatabases"):
                self._create_database(group, resource)
            elif "/topics/subscriptions" in resource["type"]:
                self._write_rules(group, resource)
            elif resource["type"] == "Microsoft.OperationalInsights/workspaces":
                self.workspaces[group] = f"{resource['type']}/{resource['name']}"
            elif resource["type"] == "Microsoft.Authorization/locks":
                self.locks.setdefault(group, set()).add(resource["scope"])

        self.inputs[group] = template, parameters
        self.record(name, tags, shown, {key: output["value"] for key, output in deployment.outputs.items()})
        return True

    def purge_workspace(self, group):
        if self.workspaces.get(group) in self.locks.get(group, ()):
            raise ScopeLocked(self.workspaces[group])
        self.workspaces.pop(group, None)

    def delete(self, group):
        """A lock on one resource protects its whole group."""
        if self.locks.get(group):
            raise ScopeLocked(group)

        assert not any(namespace.startswith(_providers(group)) for namespace in self.read_only)
        self.changes.append(("delete", group))
        self.workspaces.pop(group, None)
        self.inputs.pop(group, None)
        for resources in (self, self._subscriptions):
            for path in [path for path in resources if path.startswith(_providers(group))]:
                del resources[path]

    def app(self, group):
        """Return a group's function app, or None."""
        return next(iter(self.get(f"{_providers(group)}/Microsoft.Web/sites", [])), None)

    def settings(self, group):
        """Return the settings of a group's function app. Changing them stands for a change in the portal."""
        return self[f"{self.app(group)['id']}/config/appsettings/list"]

    def _create_app(self, group, site):
        sites = f"{_providers(group)}/Microsoft.Web/sites"
        app = f"{sites}/{site['name']}"
        self[sites] = [{"id": app, "name": site["name"], "tags": site["tags"]}]
        settings = site["properties"]["siteConfig"]["appSettings"]
        self[f"{app}/config/appsettings/list"] = {setting["name"]: setting["value"] for setting in settings}

    def _create_database(self, group, resource):
        databases = self.setdefault(f"{_providers(group)}/{_DATABASES}", [])
        database = {"name": resource["properties"]["resource"]["id"]}
        if database not in databases:
            databases.append(database)

    def _write_rules(self, group, resource):
        """Create a subscription, or write one of its rules."""
        namespace, topic, name, *rule = resource["name"].split("/")
        namespaces = f"{_providers(group)}/Microsoft.ServiceBus/namespaces"
        path = quote(f"{namespaces}/{namespace}/topics/{topic}/subscriptions/{name}/rules")
        subscription = self._subscriptions.setdefault(path, Subscription(deletes_default))
        if rule:
            subscription.rules = deletes_default(subscription.rules, rule[0], resource["properties"])
        self[path] = subscription.listing()

    def provisioned(self, settings, parameters=None, outputs=None, state="Succeeded"):
        """Record a deployment of a function app in rg-dev, without templates."""
        self[SITES] = [{"id": f"{SITES}/other"}, {"id": APP, "tags": {"azd-service-name": "api"}}]
        self[SETTINGS] = settings
        self.record("dev", {}, parameters, (outputs or {}) | {"SERVICE_API_NAME": "app"}, state)

    def record(self, name, tags, parameters=None, outputs=None, state="Succeeded"):
        """Add a deployment to the history. As in Azure, the names of its outputs change their case."""
        self.outputs[name] = outputs or {}
        history = self.setdefault(HISTORY, [])
        deployment = {
            "timestamp": f"2027-01-01T00:00:{len(history):02}Z",
            "provisioningState": state,
            "parameters": {key: {} if one is None else {"value": one} for key, one in (parameters or {}).items()},
            "outputs": {key[:7].lower() + key[7:]: {"value": value} for key, value in self.outputs[name].items()},
        }
        history.append({"name": name, "properties": deployment} | ({"tags": tags} if tags else {}))


@contextmanager
def serving():
    responses = ResourceManager()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            path, _, query = self.path.partition("?")
            version = query.partition("&")[0]
            found = responses.get(path, [] if path == HISTORY else 404)
            if path in responses.denied:
                found = 403
            if "api-version=" not in query or (self.command == "POST") != path.endswith("/list"):
                found = 400
            if path == VAULTS and version < "api-version=2026-02-01":  # Earlier versions retire on 27 February 2027.
                found = 400
            body = {"properties": found}
            if isinstance(found, list):
                page = int(query.partition("page=")[2] or 0)
                body = {"value": found[page : page + 1]}
                if page + 1 < len(found):
                    body["nextLink"] = f"{responses.url}{path}?{version}&page={page + 1}"
            self.send_response(found if isinstance(found, int) else 200)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

        def do_POST(self):
            if self.path.startswith(tuple(responses.read_only)):
                self.do_PUT()
            else:
                self.do_GET()

        def do_PUT(self):
            responses.refused.append(f"{self.command} {self.path}")
            self.send_error(403)

        def do_PATCH(self):
            self.do_PUT()

        def do_DELETE(self):
            self.do_PUT()

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        responses.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield responses
        finally:
            server.shutdown()
