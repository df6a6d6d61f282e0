"""Checks the public API of `shared.idempotency`, and that the package imports only the standard library."""

import ast
import sys
from pathlib import Path

import shared.idempotency as library

FOLDER = Path(library.__file__).parent


def test_all_is_sorted_and_lists_every_public_import():
    imported = {
        alias.name
        for node in ast.parse((FOLDER / "__init__.py").read_text()).body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
        if not alias.name.startswith("_")
    }
    assert list(library.__all__) == sorted(library.__all__)
    assert set(library.__all__) == imported


def test_the_api_is_pinned():
    """To add or remove a public name, update `API` below and describe the change in the changelog."""
    assert set(library.__all__) == API


def test_the_library_needs_the_standard_library_only():
    """Users can copy the folder into their own project without installing anything."""
    for file in FOLDER.rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            match node:
                case ast.Import(names=names):
                    modules = [alias.name for alias in names]
                case ast.ImportFrom(module=str(module), level=0):
                    modules = [module]
                case _:
                    continue
            assert all(module.partition(".")[0] in sys.stdlib_module_names for module in modules), file.name


API = {
    "AfterRejection",
    "AlreadyExists",
    "ApplicationProperty",
    "Blocked",
    "Body",
    "BodyField",
    "Busy",
    "CannotSay",
    "ClaimLeft",
    "ClaimStore",
    "Claims",
    "Clock",
    "CommitConflict",
    "CompletedMarkers",
    "Conflict",
    "Contended",
    "Create",
    "DeduplicationKey",
    "Delete",
    "Delivery",
    "DeliveryEnded",
    "Destination",
    "DestinationKind",
    "Document",
    "Done",
    "Doubtful",
    "Duplicate",
    "Effect",
    "EffectDone",
    "EntityAsMarker",
    "Event",
    "EventAttribute",
    "Failed",
    "Fingerprint",
    "FingerprintMismatch",
    "Form",
    "Handler",
    "HandlerTimeout",
    "Header",
    "Held",
    "Holding",
    "Hook",
    "IdempotentConsumer",
    "IdentityMismatch",
    "Ignore",
    "Ignored",
    "InboxMarker",
    "IndexedStore",
    "Include",
    "Json",
    "KeyPart",
    "LatestStateConsumer",
    "LikelyMistake",
    "Line",
    "LineBroken",
    "LookUp",
    "Malformed",
    "Marker",
    "Mistakes",
    "NoStableKey",
    "NotPerformed",
    "Occurrence",
    "Operation",
    "Origin",
    "OutboxMessage",
    "OutboxParked",
    "OutboxSent",
    "OutboxStaged",
    "OutboxStore",
    "OutboxWaiting",
    "Outcome",
    "Outgoing",
    "Parked",
    "Perform",
    "Place",
    "Placement",
    "PreconditionFailed",
    "Processed",
    "Property",
    "Reason",
    "Refused",
    "Rejected",
    "Rejection",
    "RelayRetrying",
    "Replace",
    "RetentionWindow",
    "Retrying",
    "SendRefusal",
    "SettlementFailed",
    "Stale",
    "State",
    "Step",
    "StepState",
    "StillRunning",
    "Store",
    "StoreCall",
    "StoredClaim",
    "Superseded",
    "SyncUnitOfWork",
    "SystemClock",
    "SystemProperty",
    "TooLarge",
    "TransientFailure",
    "Unaccounted",
    "Uncertain",
    "UnitOfWork",
    "Unsent",
    "Upsert",
    "Versions",
    "WhenRefused",
    "close_claim",
    "downstream_headers",
    "lift_refusal",
    "open_claims",
    "read_claim",
    "reconcile",
    "resolve",
    "resolve_effect",
    "silent",
    "unblock",
}
