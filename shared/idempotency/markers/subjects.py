"""Tells a copy from a message that has the same id and body but another subject, such as `Paid` and `Cancelled`.

The subject is stored beside the fingerprint and not in it, so that markers and copies without one still match.
"""

import hashlib

from ..config import ConsumerConfig
from ..errors import FingerprintMismatch
from ..identity.delivery import Delivery
from .marker import Marker

_DIGITS = 16
"""Only the subjects of one message id are compared with each other, so 64 bits are enough."""
_OPT_OUT = "If the producer repeats a message under another subject, pass meaning=lambda delivery: ()."


def subject_digest(delivery: Delivery) -> str | None:
    """Return what a marker stores of the subject, which can be long or personal.

    A CloudEvent's subject is its type, which is already part of the fingerprint.
    """
    if not delivery.subject or delivery.meaning:
        return None
    return hashlib.sha256(delivery.subject.encode(errors="surrogatepass")).hexdigest()[:_DIGITS]


def check_subject[M](config: ConsumerConfig[M], delivery: Delivery, marker: Marker) -> None:
    """Raise `FingerprintMismatch` if both the delivery and its marker have a subject, and the two differ.

    A consumer with `identity=` or `fingerprint=` expects copies that differ, so it only warns unless it is strict.
    """
    if not (marker.subject_digest and config.compares_subjects):
        return
    if subject_digest(delivery) in (None, marker.subject_digest):
        return
    if config.mistakes.strict or not config.defines_copies:
        raise FingerprintMismatch(
            f"Message {marker.message_id} (consumer {marker.consumer}, key {marker.key}) was processed with another "
            f"subject. Give different messages different ids. {_OPT_OUT}"
        )
    config.mistakes.report(
        f"{config.name} treats a message as a copy although the first one had another subject. If these are different "
        f"messages, give them different ids or add the subject to identity=. {_OPT_OUT}"
    )
