"""Plays the owner of a namespace, who reads the hook's request and does exactly what it says.

As in Azure, the steps take effect one by one, so each must leave the entities safe for the messages in between.
"""

import json
import re
from urllib.parse import quote

from shared.app.topology.limits import UNLIMITED_TTL

from .rule_models import deletes_default
from .tree import INFRA

_GROUP = "/subscriptions/theirs/resourceGroups/rg-platform/providers"
BUS = f"{_GROUP}/Microsoft.ServiceBus/namespaces/platform-bus"
STREAMS = f"{_GROUP}/Microsoft.EventHub/namespaces/platform-streams"
REQUEST_FOLLOWS = "Send this request to the namespace's owner:\n\n"

_ROLE_IDS = json.loads((INFRA / "roles.json").read_text())
_ROLE_IDS["Azure Event Hubs Data Owner"] = "f526a384-b230-433a-b45c-95f59c4a2dec"
_RECEIVING = {
    "lockDuration": "PT1M",
    "maxDeliveryCount": 10,
    "requiresSession": False,
    "defaultMessageTimeToLive": UNLIMITED_TTL,
    "deadLetteringOnMessageExpiration": False,
}
_AZURE_DEFAULTS = {
    "queues": _RECEIVING,
    "subscriptions": _RECEIVING,
    "topics": {"defaultMessageTimeToLive": UNLIMITED_TTL},
    "eventhubs": {"messageRetentionInDays": 1, "retentionDescription": {"retentionTimeInHours": 1}},
    "consumergroups": {},
}
_FIXED_AT_CREATION = {"requiresSession", "requiresDuplicateDetection", "partitionCount"}
ALL_MESSAGES = {"sqlExpression": "1=1"}
OPERATORS = "operators"


def retention(hours):
    return {"retentionDescription": {"retentionTimeInHours": hours}, "messageRetentionInDays": -(-hours // 24)}


def request_in(output):
    return output.partition(REQUEST_FOLLOWS)[2].partition("\nWhen that is done")[0].rstrip("\n")


class Owner:
    """Changes what the fake Resource Manager has. An entity is given by its resource id."""

    def __init__(self, resource_manager, put_rule=deletes_default):
        """`put_rule` is one of the models of what writing a rule does to $Default."""
        self._azure = resource_manager
        self._put_rule = put_rule
        self._roles = []
        self.left_alone = []
        self.selected = {}
        """For each subscription, the subjects that it selected after each change of its rules. `*` stands for all."""
        resource_manager.read_only += [BUS, STREAMS]

    def fulfil(self, output):
        request = request_in(output)
        principal = re.search(r"object id (\S+)\.", request)[1]
        sources = []
        for namespace, listing in re.findall(r"(?m)^In (\S+)\n((?:  .*\n)+)", request):
            for path, roles, steps in re.findall(r"(?m)^  (\S+): (.+)\n((?:    .*\n)*)", listing):
                entity = f"{namespace}/{path}"
                is_read = "Data Receiver" in roles or "Data Owner" in roles
                if is_read and "leave that one as it is" in request and self._is_unsuitable(entity, steps, principal):
                    self.left_alone.append(entity)
                    continue

                self._follow(entity, steps)
                for role in roles.split(", "):
                    self.assign(entity, role, principal)
                if is_read:
                    sources.append(entity)

        for source in sources:
            self._follow_closing_lines(source, request)

    def _is_unsuitable(self, entity, steps, principal):
        if not self._exists(entity) or _kind(entity) == "eventhubs":
            return False

        properties = self.properties(entity)
        others = [who for who, kind, role, scope in self._roles if scope == entity and _is_reading_app(kind, role)]
        return (
            any(other != principal for other in others)
            or any(name.startswith("forward") for name in properties)
            or properties.get("requiresSession", False) != ("requiresSession=true" in steps)
        )

    def _follow(self, entity, steps):
        """Take the steps under one entity in their order. A step that this owner does not know fails the test."""
        is_new = not self._exists(entity)
        if is_new:
            self.create(entity)

        only_if_new = False
        listed = []
        for step in map(str.strip, steps.splitlines()):
            if re.fullmatch(r"(if it is new: )?(\w+=\S+ ?)+", step):
                only_if_new |= step.startswith("if it is new")
                if is_new:
                    self.change(entity, **_settings_in(step))
                elif not only_if_new:
                    self._update(entity, _settings_in(step))
            elif step.startswith("If it keeps events for less than one day, raise that to one day."):
                if _hours(self.properties(entity)) < 24:
                    self._update(entity, retention(24))
            elif step == "Its topic needs supportOrdering=true.":
                self._update(_parent(entity), _settings_in(step.rstrip(".")))
            else:
                self._follow_rule_step(entity, step, listed)

    def _follow_rule_step(self, entity, step, listed):
        for_all = [name for name, rule in self._rules(entity).items() if rule == {"sqlFilter": ALL_MESSAGES}]
        if found := re.fullmatch(r"Unless it has a rule for all messages, create (\S+): (\{.+)", step):
            if not for_all:
                self.put_rule(entity, found[1], json.loads(found[2]))
        elif step.startswith("If it has a rule for all messages (1=1), first add a second one"):
            if for_all:
                self.put_rule(entity, "second", ALL_MESSAGES)
        elif found := re.fullmatch(r"(\S+): (\{.+)", step):
            self.put_rule(entity, found[1], json.loads(found[2]))
            listed.append(found[1])
        elif step.startswith("Then delete $Default if it is still there, and any unlisted rule for all messages"):
            for name in ["$Default", *(name for name in for_all if name not in listed)]:
                self.remove_rule(entity, name)
        else:
            assert step == "Create or replace these rules:"

    def _follow_closing_lines(self, source, request):
        if "must be Active" in request:
            self._update(source, {"status": "Active"})
        if "neither that nor its topic may ever auto-delete" in request and source.startswith(BUS):
            for entity in (source, _parent(source)):
                self._update(entity, {"autoDeleteOnIdle": UNLIMITED_TTL})

        service = "Azure Service Bus" if source.startswith(BUS) else "Azure Event Hubs"
        if "needs Data Receiver wherever the app reads" in request:
            self.assign(source, f"{service} Data Receiver", OPERATORS, "Group")
        for path in re.search(r"Data Sender on (.*)\.", request)[1].split(", "):
            for entity in {source, _parent(source)}:
                if entity.endswith(f"/{path}"):
                    self.assign(entity, f"{service} Data Sender", OPERATORS, "Group")

    def _update(self, entity, settings):
        """Change an entity that may be in use, one setting at a time."""
        for name, value in settings.items():
            before = dict(self.properties(entity))
            assert name not in _FIXED_AT_CREATION, f"Azure cannot change {name} of {entity}."
            self.change(entity, **{name: value})

            if _kind(entity) == "eventhubs":
                assert _hours(self.properties(entity)) >= _hours(before), f"{entity} loses events."
            if name == "defaultMessageTimeToLive" and "deadLetteringOnMessageExpiration" in settings:
                assert before["deadLetteringOnMessageExpiration"], f"{entity} drops its old messages."

    def put_rule(self, entity, name, rule):
        self._set_rules(entity, self._put_rule(self._rules(entity), name, _rule_properties(rule)))

    def remove_rule(self, entity, name):
        self._set_rules(entity, {other: rule for other, rule in self._rules(entity).items() if other != name})

    def _set_rules(self, entity, rules):
        assert rules, f"{entity} has no rule, and so stores no message."
        self._azure[f"{quote(entity)}/rules"] = [{"name": name, "properties": rule} for name, rule in rules.items()]
        self.selected.setdefault(entity, []).append({_subject(rule) for rule in rules.values()})

    def _rules(self, entity):
        return {rule["name"]: rule["properties"] for rule in self._azure[f"{quote(entity)}/rules"]}

    # The methods below arrange what a test finds in the namespace. They check nothing.

    def create(self, entity):
        if not self._exists(_parent(entity)) and _parent(entity) != entity:
            self.create(_parent(entity))

        self._azure[quote(entity)] = dict(_AZURE_DEFAULTS[_kind(entity)])
        self._list_roles()
        if _kind(entity) == "subscriptions":
            self._azure[f"{quote(entity)}/rules"] = []
            self.add_rule(entity, "$Default", ALL_MESSAGES)

    def properties(self, entity):
        return self._azure[quote(entity)]

    def _exists(self, entity):
        return isinstance(self._azure.get(quote(entity)), dict)

    def change(self, entity, **properties):
        self._azure[quote(entity)] |= properties

    def omit(self, entity, *names):
        for name in names:
            del self.properties(entity)[name]

    def answer_with(self, entity, answer):
        self._azure[quote(entity)] = answer

    def add_rule(self, entity, name, rule):
        self._azure[f"{quote(entity)}/rules"].append({"name": name, "properties": _rule_properties(rule)})

    def delete_rule(self, entity, prefix):
        rules = self._azure[f"{quote(entity)}/rules"]
        rules[:] = [rule for rule in rules if not rule["name"].startswith(prefix)]

    def assign(self, scope, role, principal, kind="ServicePrincipal"):
        if (principal, kind, role, scope) not in self._roles:
            self._roles.append((principal, kind, role, scope))
        self._list_roles()

    def remove_roles(self, entity):
        self._roles = [assignment for assignment in self._roles if assignment[-1] != entity]
        self._list_roles()

    def scopes_of(self, principal, role):
        return {scope for who, _, name, scope in self._roles if who == principal and name.endswith(role)}

    def _list_roles(self):
        """Let each entity list the assignments on itself, above it and below it, as Azure does."""
        entities = [path for path in self._azure if path.startswith((BUS, STREAMS)) and _kind(path) in _AZURE_DEFAULTS]
        for entity in entities:
            self._azure[assignments_of(entity)] = [
                _assignment(*assignment) for assignment in self._roles if _are_related(entity, quote(assignment[-1]))
            ]


def assignments_of(path):
    return f"{path}/providers/Microsoft.Authorization/roleAssignments"


def _assignment(principal, kind, role, scope):
    definition = f"/subscriptions/theirs/providers/Microsoft.Authorization/roleDefinitions/{_ROLE_IDS[role]}"
    properties = {"roleDefinitionId": definition, "principalId": principal, "principalType": kind}
    return {"properties": properties | {"scope": scope.lower()}}


def _are_related(one, other):
    return f"{one}/".startswith(f"{other}/") or other.startswith(f"{one}/")


def _is_reading_app(kind, role):
    return kind == "ServicePrincipal" and not role.endswith("Sender")


def _kind(entity):
    return entity.split("/")[-2]


def _parent(entity):
    """Return a subscription's topic or a consumer group's hub, and any other entity itself."""
    return entity.rsplit("/", 2)[0] if _kind(entity) in ("subscriptions", "consumergroups") else entity


def _hours(hub):
    return hub["retentionDescription"]["retentionTimeInHours"]


def _rule_properties(rule):
    return {"sqlFilter": rule} if "sqlExpression" in rule else rule


def _subject(rule):
    return "*" if rule == {"sqlFilter": ALL_MESSAGES} else rule.get("correlationFilter", {}).get("label")


def _settings_in(line):
    settings = {}
    for name, text in re.findall(r"(\w+)=(\S+)", line):
        if name == "messageRetention":
            settings |= retention(24 * int(text.strip("PD")))
        else:
            settings[name] = text if text.startswith("P") else json.loads(text)
    return settings
