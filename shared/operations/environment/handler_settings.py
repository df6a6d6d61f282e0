"""Keeps a command from running a handler with app settings other than those of the deployed app.

A commit is final, and a handler can read `os.environ` at any point. So the check comes before the first message. An
`app.setting` is hidden instead, so that `Setting.value` stops only a handler that reads it.
"""

from collections.abc import Mapping
from typing import Any

from ...app import Declarations, Setting
from ...app.declarations.setting_names import name_settings
from ..errors import InvalidRequest
from ..text import shell_words
from .target import Target, connections_in


def unknown_settings(declarations: Declarations, target: Target) -> dict[str, str]:
    """Return the app settings whose deployed value the target does not provide, each with the cause."""
    listed, unknown = _listed(declarations), {}
    names = {*declarations.settings, *listed} - set(name_settings(declarations)) if target.is_deployed else set()
    for name in sorted(names):
        entry = listed.get(name, {})
        disabled = [target.settings.get(f"AzureWebJobs.{each}.Disabled") for each in entry.get("requiredBy") or ()]
        if name not in target.settings or (name in declarations.settings and not target.settings[name].strip()):
            unknown[name] = "is missing"
        elif target.holds_defaults and (entry.get("variable") or not entry):
            unknown[name] = "holds a default, because the hook of an earlier release wrote the file"
        elif "true" in disabled and target.settings[name] == entry.get("default"):
            unknown[name] = "holds a placeholder, because it is not set in the deployed app"
    references = sorted(target.references - connections_in(dict.fromkeys(target.references, "reference")))
    return unknown | dict.fromkeys(references, "is a reference to a secret, which commands do not resolve")


def require_settings(declarations: Declarations, target: Target, consumer: str, unknown: Mapping[str, str]) -> None:
    """Raise `InvalidRequest` if the consumer's handler must not start without one of the `unknown` settings."""
    needed = {name: cause for name, cause in unknown.items() if _is_needed_first(declarations, name, consumer)}
    if not needed:
        return
    causes = "; ".join(f"{name} {cause}" for name, cause in needed.items())
    raise InvalidRequest(
        f"Nothing was changed. The handler of {consumer} would run on this machine, but {target.name} lacks deployed "
        f"app settings: {causes}. {how_to_supply(target)}"
    )


def how_to_supply(target: Target) -> str:
    if not target.path:
        return "Export the deployed value as an environment variable of that name."
    if not target.is_azd:
        return f'Put the deployed value under "Values" in {target.path}.'
    copy = target.path.with_name("operator.json")  # Provisioning overwrites settings.json.
    option = shell_words(["--settings", str(copy)])
    return f'Copy {target.path} to {copy.name} beside it, put the deployed value under "Values", and pass `{option}`.'


def _is_needed_first(declarations: Declarations, name: str, consumer: str) -> bool:
    if name not in declarations.settings:
        return True
    # If `Setting.value` failed inside an external call, that call would be in doubt.
    has_effects = bool(declarations.consumers[consumer].effects)
    return has_effects and not _is_for_others(declarations, name, consumer)


def _is_for_others(declarations: Declarations, name: str, consumer: str) -> bool:
    """Whether the app says that the setting serves other functions, or only checks a webhook's signature."""
    functions = _listed(declarations).get(name, {}).get("requiredBy")
    if functions and declarations.consumers[consumer].function_name not in functions:
        return True
    secrets = (getattr(each.options.verify, "secret", None) for each in declarations.consumers.values())
    return any(isinstance(secret, Setting) and secret.name == name for secret in secrets)


def _listed(declarations: Declarations) -> Mapping[str, Mapping[str, Any]]:
    """The `appSettings` of topology.json. Only the `topology` command validates them."""
    entries = declarations.topology.deployment.get("appSettings")
    if not isinstance(entries, dict):
        return {}
    return {name: entry if isinstance(entry, dict) else {} for name, entry in entries.items()}
