"""Finds the consumers that an app object declares, and the app's topology.json."""

import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import reduce
from pathlib import Path
from weakref import WeakKeyDictionary

from pydantic import ValidationError

from ...idempotency.diagnostics.mistakes import Mistakes
from ..errors import DeclarationError
from ..function_builders import builders_of, function_of
from ..once.callers import refers_to
from ..topology.merge import describe_faults
from ..topology.model import Topology
from .declarations import Declarations
from .once_bindings import connect

GENERATED: WeakKeyDictionary[object, Declarations] = WeakKeyDictionary()
"""Maps each generated Azure function to the consumers and resources that were declared on its app or blueprint.

A plain `FunctionApp` keeps a blueprint's functions but not the blueprint, so its declarations are looked up here.
"""
BESIDE_ONCE: WeakKeyDictionary[object, Declarations] = WeakKeyDictionary()
"""The same for the user's own functions on a blueprint that uses `once`, for which no function may be generated."""

_NEW_BLUEPRINTS: ContextVar[list[object] | None] = ContextVar("idempotent_consumers.blueprints", default=None)
_SKIPPED_PACKAGES = (__package__, __name__.rsplit(".", 2)[0], "azure.functions.decorators")
"""Packages whose frames are not the app's script. The Functions SDK has its own file named function_app.py."""
_UNSEEN_TRIGGER = (
    "{name}: The trigger of {function} is not on the same blueprint, so `once` cannot see it under the Functions host, "
    "and messages can be lost. Declare the trigger on that blueprint, or make the app an IdempotentApp "
    "(docs/once-triggers.md#blueprints)."
)


def declarations_of(app: object) -> Declarations:
    """Return the consumers and resources declared on `app`.

    `app` may be an `IdempotentApp`, an `IdempotentBlueprint`, or a plain `FunctionApp` that registers such blueprints.
    """
    own = getattr(app, "declarations", app)
    if isinstance(own, Declarations):
        return own

    builders = builders_of(app)
    found = dict.fromkeys(
        known[builder] for builder in builders for known in (GENERATED, BESIDE_ONCE) if builder in known
    )
    if not found:
        raise DeclarationError(
            f"This {type(app).__name__} declares no idempotent consumers. "
            "Use an IdempotentApp, or register an IdempotentBlueprint on it."
        )

    merged = reduce(Declarations.merged, found)
    for name, consumer in merged.consumers.items():
        if any(declarations.consumers.get(name, consumer) is not consumer for declarations in found):
            raise DeclarationError(
                f"Separate blueprints read {consumer.source!r}, so their functions would compete for its messages. "
                "Register them on an IdempotentApp, or on one IdempotentBlueprint that the FunctionApp registers."
            )
    return merged


@contextmanager
def new_blueprints() -> Iterator[list[object]]:
    """Yield a list that collects each `IdempotentBlueprint` that the block creates, whether registered or not."""
    blueprints: list[object] = []
    token = _NEW_BLUEPRINTS.set(blueprints)
    try:
        yield blueprints
    finally:
        _NEW_BLUEPRINTS.reset(token)


def note_blueprint(blueprint: object) -> None:
    blueprints = _NEW_BLUEPRINTS.get()
    if blueprints is not None:
        blueprints.append(blueprint)


def connect_once(app: object) -> list[str]:
    """Tell each `once` function of the app its bindings, and return the mistakes in them."""
    declarations = declarations_of(app)
    mistakes = Mistakes()
    if declarations.once and app is not declarations:
        connect(declarations.once.values(), builders_of(app), mistakes)
    return [*mistakes.reported, *_unseen_triggers(app)]


def _unseen_triggers(app: object) -> Iterator[str]:
    """A blueprint is not told its plain app. So in the worker it sees only its own triggers, and cannot refuse."""
    if hasattr(app, "declarations"):
        return

    protected = declarations_of(app).once
    for builder in builders_of(app):
        if builder in GENERATED:
            continue
        function = function_of(builder)
        on_same_blueprint = BESIDE_ONCE[builder].once if builder in BESIDE_ONCE else {}
        for name, once in protected.items():
            if name not in on_same_blueprint and refers_to(function.get_user_function(), once.wrapper):
                yield _UNSEEN_TRIGGER.format(name=name, function=function.get_function_name())


def default_topology_file() -> Path | None:
    """Find topology.json in the folder of the `function_app.py` being imported, or else of the calling module."""
    script = _app_script()
    file = script.with_name("topology.json")
    return file if script.suffix == ".py" and file.is_file() else None


def given_topology_file(path: Path) -> Path:
    """Resolve a relative `topology=`. A new instance imports the app before it changes to the app's folder."""
    script = _app_script()
    beside = script.parent / path
    if script.name != "function_app.py" and path.is_file():  # A test or a tool means its working directory.
        return path
    return beside if beside.is_file() and beside != path.absolute() else path


def _app_script() -> Path:
    callers = []
    frame = inspect.currentframe()
    while frame:
        if frame.f_globals.get("__package__") not in _SKIPPED_PACKAGES:
            callers.append(frame.f_code.co_filename)
        frame = frame.f_back

    script = next((name for name in callers if Path(name).name == "function_app.py"), callers[0])
    return Path(script).absolute()


def read_topology(file: Path) -> Topology:
    """Read a topology file. Raises `DeclarationError`, which names the file and each invalid setting."""
    try:
        return Topology.read(file)
    except ValidationError as error:
        raise DeclarationError(f"Cannot load {file}: {describe_faults(error)}") from None
    except (OSError, ValueError) as error:
        raise DeclarationError(f"Cannot load {file}: {str(error).removeprefix(f'{file}: ')}") from None
