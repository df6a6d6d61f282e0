"""Checks the topology against Azure's rules, and finds the settings that weaken a guarantee. It makes no requests."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ...app import Declared, Service, SettingsError
from ...app.checks.azure_limits import deployment_problems
from ...app.checks.guarantees import weaknesses
from ...app.checks.whole_app import find_mistakes, setting_problems
from ...app.declarations.setting_names import name_settings, resolved_topology
from ...idempotency import RetentionWindow
from ..environment.services import Services
from ..failed_messages.copies.prediction import retention_of
from .checks import Check, CheckFailed, CheckWarning, Role

_NO_ROLE = Role(Service.COSMOS, "")


def outlives(declared: Declared, covered: RetentionWindow) -> Iterator[Check]:
    """Yield a check that the consumer's marker TTL is at least `covered`, the period in which duplicates can arrive.

    Yields nothing if the consumer has no markers or they never expire.
    """
    if kept := retention_of(declared.consumer):
        text = f"markers of {declared.consumer.name} live {kept.days} days: longer than any copy of a message"
        yield Check(text, _NO_ROLE, partial(_check_retention, kept >= covered.duration, covered.duration.days))


def checks(services: Services, folder: Path | None = None) -> Iterator[Check]:
    if name_settings(services.runtime.declarations):
        yield Check("the names in app settings are valid", _NO_ROLE, partial(_check_names, services))
    for problem in deployment_problems(services.runtime.declarations):
        yield Check("the topology can be deployed", _NO_ROLE, partial(_raise, CheckFailed(problem)))
    for each in weaknesses(services.runtime):
        yield Check(each.subject, _NO_ROLE, partial(_raise, CheckWarning(each.detail)))

    app = services.app or services.runtime.declarations
    for mistake in find_mistakes(app, services.runtime, folder):
        yield Check("declarations", _NO_ROLE, partial(_raise, CheckFailed(mistake)))
    for problem in setting_problems(app, services.target.settings, folder):
        yield Check("app settings", _NO_ROLE, partial(_raise, CheckFailed(problem)))


async def _check_names(services: Services) -> None:
    try:
        resolved_topology(services.runtime.declarations, services.runtime.environment)
    except SettingsError as error:
        raise CheckFailed(str(error)) from None


async def _raise(finding: Exception) -> None:
    raise finding


async def _check_retention(is_enough: bool, days: int) -> None:
    if not is_enough:
        raise CheckFailed(f"A copy can arrive after {days} days. Increase the retention, or leave it to the topology.")
