"""Handles messages that a producer resends under a new message id, with the first id in `originalMessageId`.

Other producers use that property for their own purposes, for example in a reply. Nothing in the message distinguishes
the two uses, so each consumer chooses with `trust_original_message_id`.
"""

from dataclasses import replace

from ..delivery import Delivery


def identified(delivery: Delivery, trusted: bool | None) -> Delivery:
    """Return the delivery with the source and message id by which the consumer identifies it."""
    if not trusted or delivery.resend_of is None:
        return delivery

    source, message_id = delivery.resend_of
    # The message may have been processed under its own id before the option was set.
    return replace(
        delivery, source=source, message_id=message_id, position_enqueued_at=None, resend_of=None, legacy=((delivery,),)
    )
