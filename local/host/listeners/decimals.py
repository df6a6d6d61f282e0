"""AMQP decimals, decoded as production's host decodes them."""

from dataclasses import dataclass
from decimal import Decimal


@dataclass(frozen=True, slots=True)
class _Width:
    """One width of IEEE 754-2008 decimals in Binary Integer Decimal encoding (AMQP 1.0, part 1, section 1.6)."""

    size: int
    exponent_bits: int
    bias: int
    digits: int


_SPECIAL, _NOT_A_NUMBER = 0b11110, 0b11111
# By AMQP's constructor byte.
_WIDTHS = {0x74: _Width(4, 8, 101, 7), 0x84: _Width(8, 10, 398, 16), 0x94: _Width(16, 14, 6176, 34)}


def decoded(bits: bytes) -> Decimal:
    """The number in 4, 8 or 16 bytes. Digits that no number may have count as zero, as the standard says."""
    width = next(width for width in _WIDTHS.values() if width.size == len(bits))
    value, all_bits = int.from_bytes(bits), 8 * width.size
    sign = value >> (all_bits - 1)
    kind = value >> (all_bits - 6) & 0b11111
    if kind >= _SPECIAL:
        return Decimal((sign, (0,), "n")) if kind == _NOT_A_NUMBER else Decimal((sign, (0,), "F"))
    below = all_bits - 1 - width.exponent_bits
    significand = value & (1 << below) - 1
    if kind >> 3 == 0b11:  # the exponent stands two bits further on, and the digits begin with an implied 100
        below -= 2
        significand = 0b100 << below | value & (1 << below) - 1
    exponent = (value >> below & (1 << width.exponent_bits) - 1) - width.bias
    if significand >= 10**width.digits:
        significand = 0
    return Decimal((sign, tuple(map(int, str(significand))), exponent))
