"""Tells a copy from a message that has the same id and body but another subject, such as `Paid` and `Cancelled`.

The subject is stored beside the fingerprint and not in it, so that markers and copies without one still match.
"""

import hashlib

from ..delivery import Delivery

_DIGITS = 16
"""Only the subjects of one message id are compared with each other, so 64 bits are enough."""


def subject_digest(delivery: Delivery) -> str | None:
    """Return what a marker stores of the subject, which can be long or personal.

    A CloudEvent's subject is its type, which is already part of the fingerprint.
    """
    return None if delivery.meaning else digest_of(delivery.subject)


def digest_of(subject: str | None) -> str | None:
    return hashlib.sha256(subject.encode(errors="surrogatepass")).hexdigest()[:_DIGITS] if subject else None
