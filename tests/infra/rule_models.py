"""Two models of how Resource Manager writes a subscription's rules, since only users' reports say which is right."""

import base64
import json
from collections import Counter
from itertools import pairwise, permutations

from shared.app.topology.rules import NO_SUBJECT

from .arm import Deployment

SUBJECTS = ("Placed", "Paid", "Shipped", "other")
_RULE = "Microsoft.ServiceBus/namespaces/topics/subscriptions/rules"
_PARAMETERS = {
    **{"namespaceName": "bus", "topicName": "events", "name": "audit", "lockDuration": "PT1M", "maxDeliveryCount": 3},
    **{"requiresSession": False, "timeToLive": "", "deadLetteringOnMessageExpiration": True},
}


def replaces_default(rules, name, properties):
    return rules | {name: properties}


def deletes_default(rules, name, properties):
    return {key: each for key, each in (rules | {name: properties}).items() if key != "$Default"}


class Subscription:
    """A subscription whose rules are written by `put`, which is one of the models."""

    def __init__(self, put):
        self._put = put
        self.rules = {"$Default": {"filterType": "SqlFilter", "sqlFilter": {"sqlExpression": "1=1"}}}

    @property
    def delivers(self):
        return _copies(self.rules)

    def provision(self, template, listed):
        """Deploy a compiled subscription.bicep. Return what is delivered after each write, in any allowed order."""
        seen, results = [], []
        for writes in _orders(template, listed):
            rules = self.rules
            for name, properties in writes:
                rules = self._put(rules, name, properties)
                seen.append(_copies(rules))
            results.append(rules)
        assert all(each == results[0] for each in results)
        self.rules = results[0]
        return seen

    def listing(self):
        """Return the rules as Resource Manager lists them, with the settings that it adds."""
        items = []
        for name, rule in self.rules.items():
            properties = {"action": {}} | rule
            for key in ("sqlFilter", "action"):
                if key in rule:
                    properties[key] = rule[key] | {"compatibilityLevel": 20}
            if "correlationFilter" in rule:
                properties["correlationFilter"] = {"properties": {}, "requiresPreprocessing": True} | rule[
                    "correlationFilter"
                ]
            items.append({"name": name, "properties": properties})
        return items


def _copies(rules):
    """Count the copies of each subject: one for all matching rules without an action, and one for each other."""
    copies = Counter()
    for subject in SUBJECTS:
        have_action = ["action" in rule for rule in rules.values() if _matches(rule, subject)]
        copies[subject] = sum(have_action) + (False in have_action)
    return +copies


def _matches(rule, subject):
    if rule["filterType"] == "SqlFilter":
        results = {"1=1": True, "1=0": False, NO_SUBJECT["sqlExpression"]: not subject}
        return results[rule["sqlFilter"]["sqlExpression"]]
    return rule["correlationFilter"]["label"] == subject


def _orders(template, listed):
    """Yield each order of the rules' writes that `dependsOn` and serial loops allow."""
    encoded = base64.b64encode(json.dumps(listed).encode()).decode()
    writes, waits, loops = {}, [], {}
    for declared in (each for each in template["resources"] if each["type"] == _RULE):
        alone = Deployment(template | {"resources": [declared]}, encodedRules=encoded, **_PARAMETERS).resources
        names = [each["name"].rpartition("/")[2] for each in alone]
        assert len({name.lower() for name in (*writes, *names)}) == len(writes) + len(names), "a rule is defined twice"
        writes |= {name: each["properties"] for name, each in zip(names, alone, strict=True)}
        loop = declared.get("copy", {})
        loops[loop.get("name")] = names
        if (loop.get("mode"), loop.get("batchSize")) == ("serial", 1):
            waits += pairwise(names)
        waits += [(first, name) for each in declared["dependsOn"] for first in loops.get(each, ()) for name in names]
    for order in permutations(writes):
        if all(order.index(first) < order.index(then) for first, then in waits):
            yield [(name, writes[name]) for name in order]
