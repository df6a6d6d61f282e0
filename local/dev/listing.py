"""What `dev` prints about an app's functions when it has loaded them."""

from collections.abc import Iterator, Mapping, Sequence

from .entities import Entity
from .plan import Plan

_WIDTH = 11


def function_listing(plan: Plan, entities: Sequence[Entity], skipped: Mapping[str, str]) -> Iterator[str]:
    """Yield the consumers, the plain functions and the skipped functions, each as one block of lines."""
    triggers = {
        function: binding["type"].removesuffix("Trigger")
        for function, bindings in plan.functions.items()
        for binding in bindings
        if binding["type"].endswith("Trigger")
    }
    triggers |= {each.function: f"{each.kind} {each.name} {each.group}".strip() for each in entities if each.is_trigger}
    sections = {
        "Consumers": [line for line in plan.consumers if line.partition(":")[0] not in skipped],
        "Functions": [f"{name}: {trigger}" for name, trigger in triggers.items() if name not in skipped],
        "Skipped": [f"{name}: {reason}" for name, reason in skipped.items()],
    }
    for title, lines in sections.items():
        if lines:
            yield title.ljust(_WIDTH) + f"\n{' ' * _WIDTH}".join(lines)
