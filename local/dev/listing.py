"""What `dev` prints about an app's functions when it has loaded them."""

import re
from collections.abc import Iterator, Mapping, Sequence

from .entities import Entity
from .plan import Plan

_WIDTH = 11
_ROUTE = re.compile(r"^([^:]+: (?:http|webhook) )/?")


def function_listing(
    plan: Plan, entities: Sequence[Entity], skipped: Mapping[str, str], route_prefix: str = "api"
) -> Iterator[str]:
    """Yield the consumers, the plain functions and the skipped functions, each as one block of lines."""
    triggers = {
        function: binding["type"].removesuffix("Trigger")
        for function, bindings in plan.functions.items()
        for binding in bindings
        if binding["type"].endswith("Trigger")
    }
    triggers |= {each.function: f"{each.kind} {each.name} {each.group}".strip() for each in entities if each.is_trigger}
    root = f"/{route_prefix}/" if route_prefix else "/"
    triggers |= {
        function: f"http {root}{binding.get('route') or function}"
        for function, bindings in plan.functions.items()
        for binding in bindings
        if binding["type"] == "httpTrigger"
    }
    consumers = [_ROUTE.sub(lambda found: found[1] + root, line) for line in plan.consumers]
    sections = {
        "Consumers": [line for line in consumers if line.partition(":")[0] not in skipped],
        "Functions": [f"{name}: {trigger}" for name, trigger in triggers.items() if name not in skipped],
        "Skipped": [f"{name}: {reason}" for name, reason in skipped.items()],
    }
    for title, lines in sections.items():
        if lines:
            yield title.ljust(_WIDTH) + f"\n{' ' * _WIDTH}".join(lines)
