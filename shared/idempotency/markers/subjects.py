"""Tells a copy from a message that has the same id and body but another subject, such as `Paid` and `Cancelled`.

The subject is stored beside the fingerprint and not in it, so that markers and copies without one still match.
"""

import hashlib

from ..descriptions.description import Description, joined
from ..errors import FingerprintMismatch
from ..handler import Handler
from ..identity.delivery import Delivery
from .marker import Marker

_DIGITS = 16
"""Only the subjects of one message id are compared with each other, so 64 bits are enough."""
_OPT_OUT = "If the producer repeats a message under another subject, pass meaning=lambda delivery: ()."


def subject_digest(delivery: Delivery) -> str | None:
    """Return what a marker stores of the subject, which can be long or personal.

    A CloudEvent's subject is its type, which is already part of the fingerprint.
    """
    return None if delivery.meaning else digest_of(delivery.subject)


def digest_of(subject: str | None) -> str | None:
    return hashlib.sha256(subject.encode(errors="surrogatepass")).hexdigest()[:_DIGITS] if subject else None


def check_subject[M](handler: Handler[M], delivery: Delivery, type_digest: str | None, marker: Marker) -> None:
    """Raise `FingerprintMismatch` if both the delivery and its marker have a subject, and the two differ.

    `type_digest` stands for the type that `subject_from=` reads, which is compared in the same way.
    """
    is_other_subject = marker.subject_digest and subject_digest(delivery) not in (None, marker.subject_digest)
    is_other_type = marker.type_digest and type_digest not in (None, marker.type_digest)
    if (is_other_subject or is_other_type) and handler.compares_subjects:
        key = Description(f" (consumer {marker.consumer}, key {marker.key})", summary="")
        cause = f" was processed with another subject. Give different messages different ids. {_OPT_OUT}"
        raise FingerprintMismatch(joined(f"Message {marker.message_id}", key, cause))
