"""The shop's payment provider over HTTP: what it is asked, and what its answers mean.

A failed connection or status 429 means that nothing was charged. After any other failure the charge is in doubt, and
the library calls `find` before it uses the same key again.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import aiohttp
from pydantic import BaseModel, ConfigDict, Field, ValidationError
from pydantic.alias_generators import to_camel

from ..idempotency import CannotSay, Json, NotPerformed, Origin, Refused, TransientFailure, downstream_headers
from .events import OrderPlaced

_DEADLINE = aiohttp.ClientTimeout(total=10.0)
"""For a call with its answer: a card's bank takes a second or two."""
_LARGEST_ANSWER = 16 * 1024
"""Bytes. An answer has some 100."""
_NEVER = frozenset({400, 422})
"""The charge is none, or its key belongs to another one: it is refused however often it is sent (RFC 9110; IETF draft
"The Idempotency-Key HTTP Header Field"). 401, 403 and 404 are for an operator to mend while messages wait."""
_LONGEST_WAIT = 60.0
"""Seconds that the provider may ask us to wait; a longer time is no more than this."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """What the provider has made of a charge."""

    charge_id: str
    """The provider's name for it."""
    is_taken: bool
    """Whether the money is ours; if not, it was declined, for good."""

    def to_json(self) -> Json:
        """As it is kept until the order's documents are committed."""
        return {"chargeId": self.charge_id, "isTaken": self.is_taken}

    @classmethod
    def from_json(cls, kept: Any) -> "Receipt":
        """What `to_json` has written."""
        return cls(kept["chargeId"], kept["isTaken"])


class _Answer(BaseModel):
    """What the provider says of a charge, as far as we read it."""

    model_config = ConfigDict(frozen=True, alias_generator=to_camel)

    id: Annotated[str, Field(min_length=1, max_length=64)]
    """Its name for it."""
    status: Literal["taken", "declined"]
    """What became of it."""


class HttpPayments:
    """A `PaymentProvider`. Belongs to one event loop; its connections are opened by the first call."""

    def __init__(self, url: Callable[[], str]) -> None:
        """`url`: where its paths begin. Raises `TransientFailure` while nobody knows."""
        self._url = url
        self._session: aiohttp.ClientSession | None = None

    async def charge(self, placed: OrderPlaced, key: str, cause: Origin) -> Receipt:
        """As `PaymentProvider.charge`."""
        headers = {**downstream_headers(cause), "Idempotency-Key": f'"{key}"'}
        body = {"orderId": placed.order_id, "amount": f"{placed.total:f}", "currency": placed.currency}
        status, answer = await self._call("POST", "/charges", headers, body)
        if status in _NEVER:
            raise Refused(f"The payment provider refuses the charge with status {status}.")
        return _receipt(status, answer)

    async def find(self, key: str) -> Receipt | None:
        """As `PaymentProvider.find`."""
        status, answer = await self._call("GET", f"/charges/{key}", {}, None)
        match status:
            case 404:
                return None
            case 501:  # it keeps no such record (RFC 9110, section 15.6.2)
                raise CannotSay
        return _receipt(status, answer)

    async def close(self) -> None:
        """Close what was opened."""
        if self._session:
            await self._session.close()

    async def _call(
        self, method: str, path: str, headers: Mapping[str, str], body: Mapping[str, str] | None
    ) -> tuple[int, bytes]:
        """Status and body of an answer that says something. Raises `TransientFailure` where there is none."""
        try:
            url = self._url().removesuffix("/") + path
        except TransientFailure as failure:
            raise NotPerformed(str(failure)) from failure
        if self._session is None:
            self._session = aiohttp.ClientSession(timeout=_DEADLINE)
        try:
            async with self._session.request(
                method, url, headers=headers, json=body, allow_redirects=False
            ) as response:
                answer = await _read(response)
        except (aiohttp.ClientError, OSError) as error:  # TimeoutError is one
            kind = NotPerformed if isinstance(error, aiohttp.ClientConnectorError) else TransientFailure
            raise kind(f"The payment provider did not respond: {type(error).__name__}.") from error
        if response.status == 429 or (response.status >= 500 and response.status != 501):
            kind = NotPerformed if response.status == 429 else TransientFailure
            raise kind(_unwell(response.status), retry_after=_retry_after(response.headers))
        return response.status, answer


async def _read(response: aiohttp.ClientResponse) -> bytes:
    """The whole body, if it is no larger than an answer is."""
    try:
        await response.content.readexactly(_LARGEST_ANSWER + 1)
    except asyncio.IncompleteReadError as whole:
        return whole.partial
    raise TransientFailure("The payment provider sent a response that is too large to read.")


def _receipt(status: int, answer: bytes) -> Receipt:
    if status not in (200, 201):
        raise TransientFailure(_unwell(status))
    try:
        told = _Answer.model_validate_json(answer)
    except ValidationError:
        raise TransientFailure("The payment provider's response cannot be read.") from None
    return Receipt(told.id, told.status == "taken")


def _unwell(status: int) -> str:
    return f"The payment provider returned status {status}."


def _retry_after(headers: Mapping[str, str]) -> float | None:
    """Seconds that it asks us to wait (RFC 9110, section 10.2.3); a date is not read."""
    seconds = headers.get("Retry-After", "")
    return min(float(seconds), _LONGEST_WAIT) if seconds.isdecimal() and seconds.isascii() else None
