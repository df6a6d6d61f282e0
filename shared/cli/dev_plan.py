"""Prints the Azure resources, settings and consumers of the app in the current folder, as JSON.

The `dev` command runs this module in a new process after each change to the app.
"""

import json
import sys
from contextlib import redirect_stdout

from ..app import DeclarationError, Runtime, declarations_of
from ..operations.errors import InvalidRequest
from ..operations.key_changes import compare_keys
from .invocation import Invocation
from .main import reduce_garbage_collection
from .output import Output


def _plan(program: str) -> dict[str, object]:
    with redirect_stdout(sys.stderr):  # the app may print on import
        declarations = declarations_of(Invocation("dev", Output()).load_app())
    keys = compare_keys(declarations, declarations.topology.deployment)
    services = [service.name.lower() for service in declarations.services]
    return {
        "topology": declarations.topology.to_json(),
        "connections": {service: getattr(declarations.connections, service) for service in services},
        "consumers": [
            f"{each.function_name}: {each.trigger.replace('_', ' ')} {each.source} {each.group}".strip()
            for each in declarations.consumers.values()
        ],
        "required_settings": list(declarations.settings),
        "warnings": [*keys.lines(program), *Runtime(declarations, {}).mistakes.reported],
    }


if __name__ == "__main__":
    reduce_garbage_collection()
    try:
        json.dump(_plan(sys.argv[1]), sys.stdout)
    except (InvalidRequest, DeclarationError) as error:
        sys.exit(str(error))
