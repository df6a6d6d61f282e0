"""Runs the commands of "Let a producer send" against what the evaluated templates create and output."""

import json
import os
import re
import subprocess
import sys

from tests.docs.pages import path_of

from .arm import Deployment
from .compiler import compile_project
from .fake_azd import install_azd
from .topologies import HUB, RECEIVING, SENDING
from .tree import INFRA, ROOT

TOPOLOGY = {"queues": {"invoices": RECEIVING | SENDING}, "eventHubs": {"scans": HUB}}
AZ = f"""#!{sys.executable}
import argparse, json, os, sys

assert sys.argv[1:4] == ["role", "assignment", "create"]
parser = argparse.ArgumentParser(allow_abbrev=False)
parser.add_argument("--role", required=True, choices=json.loads(os.environ["ROLES"]))
parser.add_argument("--scope", required=True, choices=json.loads(os.environ["RESOURCES"]))
parser.add_argument("--assignee-object-id", required=True)
parser.add_argument("--assignee-principal-type", required=True, choices=["ServicePrincipal"])
given = parser.parse_args(sys.argv[4:])
print(given.assignee_object_id, given.role, given.scope)
"""


def resource_id(resource):
    provider, *types = resource["type"].split("/")
    segments = zip(types, resource["name"].split("/"), strict=True)
    return "/".join([provider, *map("/".join, segments)])


def test_the_commands_assign_the_sender_role_on_each_entity_and_print_its_address(tmp_path):
    template = compile_project(ROOT)
    template = template | {"variables": template["variables"] | {"topology": TOPOLOGY}}
    deployment = Deployment(template, environmentName="dev", location="westeurope")
    brokers = [one for one in deployment.resources if re.match(r"Microsoft\.(ServiceBus|EventHub)/", one["type"])]
    by_type = {one["type"]: one for one in brokers}

    install_azd(tmp_path / "bin", tmp_path / "variables")
    for name, output in deployment.outputs.items():
        (tmp_path / "variables" / name).write_text(str(output["value"]))
    (tmp_path / "bin/az").write_text(AZ)
    (tmp_path / "bin/az").chmod(0o755)

    section = path_of("deploying.md").read_text().partition("## Let a producer send")[2]
    environment = {
        "PATH": f"{tmp_path}/bin:{os.defpath}",
        "PRODUCER_ID": "producer",
        "ROLES": (INFRA / "roles.json").read_text(),
        "RESOURCES": json.dumps(list(map(resource_id, brokers))),
    }
    commands = "".join(re.findall(r"```sh\n(.*?)```", section.partition("\n#")[0], re.DOTALL))
    output = subprocess.check_output(["/bin/sh", "-c", commands], env=environment, text=True)  # noqa: S603

    assert output.splitlines() == [
        f"producer Azure Service Bus Data Sender {resource_id(by_type['Microsoft.ServiceBus/namespaces/queues'])}",
        f"{by_type['Microsoft.ServiceBus/namespaces']['name']}.servicebus.windows.net",
        f"producer Azure Event Hubs Data Sender {resource_id(by_type['Microsoft.EventHub/namespaces/eventhubs'])}",
        f"{by_type['Microsoft.EventHub/namespaces']['name']}.servicebus.windows.net",
    ]
