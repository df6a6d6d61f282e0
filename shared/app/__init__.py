"""Decorators for declaring idempotent consumers. Install `idempotent-consumers[app]`, or `[once]` for `once` alone."""

from ..transports.handshakes import graph_handshake
from ..transports.http_answers import Answer, created
from ..transports.signatures import GitHubSignature, SlackSignature, StripeSignature
from ..transports.timer import Every
from .application import IdempotentApp, IdempotentBlueprint
from .configuration.settings import Connections, Service
from .declarations import ConsumerDeclaration, Declarations, Trigger
from .errors import DeclarationError, SettingsError
from .handles import Container, Dependency, Entity, Setting, Table
from .http.openapi import openapi_document
from .infrastructure.topology import Topology
from .wiring.consumers import Declared
from .wiring.discovery import declarations_of
from .wiring.runtime import Adapters, Runtime

__all__ = [
    "Adapters",
    "Answer",
    "Connections",
    "ConsumerDeclaration",
    "Container",
    "DeclarationError",
    "Declarations",
    "Declared",
    "Dependency",
    "Entity",
    "Every",
    "GitHubSignature",
    "IdempotentApp",
    "IdempotentBlueprint",
    "Runtime",
    "Service",
    "Setting",
    "SettingsError",
    "SlackSignature",
    "StripeSignature",
    "Table",
    "Topology",
    "Trigger",
    "created",
    "declarations_of",
    "graph_handshake",
    "openapi_document",
]
