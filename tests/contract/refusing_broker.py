"""Runs an AMQP broker whose responses a test chooses, to produce errors that the local emulators never return."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from local.amqp import AmqpError, AmqpServer, Condition, IncomingDelivery, IncomingLink, OutgoingLink
from local.broker import CBS_NODE, RequestNodes, TokenCheck, entity_path

LARGEST = 1024 * 1024

type Responder = Callable[[IncomingLink, IncomingDelivery], None]
"""A function that accepts, rejects or ignores a message that the broker has received."""


def rejects(condition: str) -> Responder:
    """Reject each message with the given error condition."""

    def respond(_link: IncomingLink, _delivery: IncomingDelivery) -> None:
        raise AmqpError(condition, "no")

    return respond


def ends_the_link(condition: str) -> Responder:
    """Close the link with the given error condition, without settling the message."""
    return lambda link, _delivery: link.close(AmqpError(condition, "no"))


def never_responds(_link: IncomingLink, _delivery: IncomingDelivery) -> None:
    """Leave the message unsettled, so that the send times out."""


def accepts(_link: IncomingLink, delivery: IncomingDelivery) -> None:
    delivery.accept()


class RefusingBroker:
    """Accepts any token and passes each message to `respond`. Implements the `Container` protocol of `local.amqp`."""

    def __init__(self, respond: Responder) -> None:
        self.respond = respond
        self.received = 0
        self.connection_string = ""
        self._requests = RequestNodes()
        self._tokens = TokenCheck(lambda _path: True)

    def on_attach(self, link: IncomingLink | OutgoingLink) -> None:
        path = entity_path(link.target_address if isinstance(link, IncomingLink) else link.source_address)
        if path == CBS_NODE:
            self._requests.attach(link, path, self._tokens.put_token, LARGEST)
        elif path.endswith("$management"):
            link.refuse(AmqpError(Condition.NOT_ALLOWED, "nothing is managed here"))
        elif isinstance(link, IncomingLink):
            link.accept(_Refusing(self, link), LARGEST)


class _Refusing:
    """Receives the messages of one link. Implements the `Sink` protocol of `local.amqp`."""

    def __init__(self, broker: RefusingBroker, link: IncomingLink) -> None:
        self._broker = broker
        self._link = link

    def on_message(self, delivery: IncomingDelivery) -> None:
        self._broker.received += 1
        self._broker.respond(self._link, delivery)

    def on_detached(self) -> None:
        """There is nothing to clean up."""


@asynccontextmanager
async def refusing(respond: Responder) -> AsyncIterator[RefusingBroker]:
    """Run a `RefusingBroker` on a free port."""
    broker = RefusingBroker(respond)
    server = AmqpServer(broker)
    key = "SharedAccessKeyName=name;SharedAccessKey=key;UseDevelopmentEmulator=true;"
    broker.connection_string = f"Endpoint=sb://localhost:{await server.start(0)};{key}"
    try:
        yield broker
    finally:
        await server.stop()
