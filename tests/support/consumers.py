"""Builds and changes consumers from one flat list of options, for tests of the core that need no decorator."""

from dataclasses import fields, replace

from shared.idempotency import Handler, IdempotentConsumer
from shared.idempotency.markers.placement import NoMarker

_HANDLER_FIELDS = {field.name for field in fields(Handler)}


def build_consumer(**options):
    """Return a consumer with one handler, whose function is `handler`."""
    of_handler, of_source = _split(options)
    handler = Handler(runs_in_thread=options.get("threads") is not None, **of_handler)
    return IdempotentConsumer(handlers=(handler,), **of_source)


def latest_state_consumer(*, state, **options):
    return build_consumer(handler=state, placement=NoMarker(), latest_state=True, **options)


def changed_consumer(consumer, **options):
    """Return a new consumer with these options. Those of a handler apply to all its handlers."""
    of_handler, of_source = _split(options)
    handlers = tuple(replace(handler, **of_handler) for handler in consumer.handlers)
    return replace(consumer, **{"handlers": handlers, **of_source})


def _split(options):
    named = {"function" if name == "handler" else name: value for name, value in options.items()}
    of_handler = {name: value for name, value in named.items() if name in _HANDLER_FIELDS}
    of_source = {name: value for name, value in named.items() if name not in _HANDLER_FIELDS}
    return of_handler, of_source
