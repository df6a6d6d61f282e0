"""Tells a copy from a message that has the same id and body but another subject, such as `Paid` and `Cancelled`.

The subject is stored beside the fingerprint and not in it, so that markers and copies without one still match.
"""

import hashlib
from typing import TYPE_CHECKING

from ..config import ConsumerConfig
from ..errors import FingerprintMismatch
from ..handler import Handler
from ..identity.delivery import Delivery
from .marker import Marker

if TYPE_CHECKING:
    from ..identity.identified_message import IdentifiedMessage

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


def check_subject[M](
    _config: ConsumerConfig[M], handler: Handler[M], message: "IdentifiedMessage", marker: Marker
) -> None:
    """Raise `FingerprintMismatch` if both the delivery and its marker have a subject, and the two differ.

    A consumer with `identity=` or `fingerprint=` expects copies that differ, so it only warns, unless it is strict or
    has several handlers. The type that `subject_from=` reads is compared in the same way.
    """
    is_other_subject = marker.subject_digest and subject_digest(message.delivery) not in (None, marker.subject_digest)
    is_other_type = marker.type_digest and message.type_digest not in (None, marker.type_digest)
    if not ((is_other_subject or is_other_type) and handler.compares_subjects):
        return

    raise FingerprintMismatch(
        f"Message {marker.message_id} (consumer {marker.consumer}, key {marker.key}) was processed with another "
        f"subject. Give different messages different ids. {_OPT_OUT}"
    )
