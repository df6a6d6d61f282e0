"""Ten thousand bodies have the prints that they had when the first markers were written."""

import hashlib
from random import Random

import pytest

from shared.idempotency import Fingerprint

BODIES_OF_A_KIND = 2_000


def listed(words: str) -> tuple[str, ...]:
    return tuple(words.split(" "))


PIECES_OF_TEXT = (
    *("", " ", *listed("a B : , %s % { } [] / é e\u0301 漢字 😀 \x7f \u2028 \uffff")),
    *listed(r"\" \\ \/ \n \t \u0000 \u001F \u0022 \u003a \u003A \\u003a \u0025s \u00e9 \uFFFF \ud83d\ude00"),
)
NO_TEXT = (r"\ud800", r"\uDC00\ud800", r"\x", "\n", "\x00", r"\u12")
NAMES = ("", *listed(r"a b A aa é : %s \u0062 \u003a \" 😀 10 9"), "e\u0301", "\uffff")
NUMBERS = (
    *listed("0 -0 1 -1 7 10 -10 100 1200 9007199254740993 -18446744073709551616 100000000000000000000000000000000"),
    *listed("0.0 -0.0 0.5 -0.5 1.0 10.0 10.5 19.9 19.90 -0.050 0.1000 100.001 12345678901234567890.123456789"),
    *listed("1e1 1E+1 10e-1 1.5e3 -1.50E-3 0e0 0.0e5 1e400 -1e-400"),
)
NO_NUMBERS = listed("NaN Infinity -Infinity 01 +1 1. .5 1e 0x1 --1 1_0 ٣")


class Writer:
    """Writes JSON texts, and what is nearly one. Draws on `Random.random` alone, which no version of Python changes."""

    def __init__(self, seed: str) -> None:
        self._random = Random(seed).random  # noqa: S311 - repeatable, not secret

    def below(self, end: int) -> int:
        return int(self._random() * end)

    def one_of(self, choices):
        return choices[self.below(len(choices))]

    def space(self) -> str:
        return self.one_of(("", "", "", " ", "\n\t", "\r\n"))

    def text(self) -> str:
        return '"' + "".join(self.one_of(PIECES_OF_TEXT) for _ in range(self.below(4))) + '"'

    def number(self) -> str:
        """As listed, or with any digits, point and power."""
        if self.below(2):
            return self.one_of(NUMBERS)
        whole = f"{self.one_of(('', '-'))}{self.below(10 ** self.below(20))}"
        fraction = self.one_of(("", "", f".{self.below(10**9):0{1 + self.below(12)}}"))
        return whole + fraction + self.one_of(("", "", "", f"e{self.below(60) - 30}", f"E+{self.below(400)}"))

    def scalar(self) -> str:
        return self.one_of((self.text, self.number, lambda: self.one_of(("true", "false", "null"))))()

    def value(self, levels: int) -> str:
        written = self.scalar() if not levels or self.below(2) else self.tree(levels)
        return self.space() + written + self.space()

    def tree(self, levels: int = 3) -> str:
        """Objects and lists of anything, names repeated by chance."""
        if self.below(3):
            members = (
                f'{self.space()}"{self.one_of(NAMES)}"{self.space()}:{self.value(levels - 1)}'
                for _ in range(self.below(5))
            )
            return "{" + ",".join(members) + "}"
        return "[" + ",".join(self.value(levels - 1) for _ in range(self.below(6))) + "]"

    def rows(self) -> str:
        """Objects with the same members, as in most large bodies; or some have another order, or lack one."""
        names = [f'"{self.one_of(NAMES)}{end}"' for end in ("0", "1", "2", "", "")[: 3 + self.below(3)]]
        members = self.one_of(((names,), (names, names, names[::-1], names[1:])))
        return "[" + ",".join(self.row(self.one_of(members)) for _ in range(1 + self.below(12))) + "]"

    def row(self, names: list[str]) -> str:
        return "{" + ",".join(f"{name}:{self.scalar()}" for name in names) + "}"

    def nested(self) -> str:
        """About as deep as still has one exact form."""
        levels = 60 + self.below(8)
        inner = self.one_of((self.scalar(), "[]", "{}", "[" + ",".join(['{"a":[1]}'] * 9) + "]"))
        opening, closing = self.one_of((("[", "]"), ('{"a":', "}"), ("[1,", ",2]")))
        return opening * levels + inner + closing * levels

    def long_number(self) -> str:
        """Around the number of digits at which Python gives up on integers, or on powers."""
        digits = (f"{1 + self.below(10**9)}" + self.one_of(("0", "5", "07")) * 4300)[: 4295 + self.below(10)]
        return self.one_of((digits, f"[-{digits}]", f"0.{digits}", f"1e{digits}", f"0e{digits}", f"[0.0E-{digits}]"))

    def wrong(self) -> str:
        """A JSON text with something that does not belong into one."""
        mistake = self.one_of((f'"{self.one_of(NO_TEXT)}"', self.one_of(NO_NUMBERS), "", "'a'", "nul", "/**/1"))
        return self.one_of((f"[{self.value(2)},{mistake}]", f'{{"a":{self.value(2)},"b":{mistake}}}', mistake))


def body(writer: Writer, written: str) -> bytes:
    """It as bytes; some are cut off, some have a byte order mark, some are not UTF-8."""
    data = written.encode("utf-8")
    match writer.below(40):
        case 0:
            return data[: writer.below(len(data) + 1)]
        case 1:
            return b"\xef\xbb\xbf" + data
        case 2:
            return written.encode("utf-16-le")
        case 3:
            return data + writer.one_of((b"\xe9", b"1", b" x", b"\x00"))
    return data


@pytest.mark.parametrize(
    ("kind", "recorded"),
    [
        (Writer.tree, "2758f73185b226efaf2388ad08153b8c9bffc921b9149682a6da717e3c415a2f"),
        (Writer.rows, "37590dda7aab8e977c5bbd3b04800d9b3897cd50784af840974eb2c7e980baa9"),
        (Writer.nested, "17db4d1d987f07d812ae81748e39a6336363a0ab71069cb09471a99fe7f66f62"),
        (Writer.long_number, "0efcb510dbe94ae6ffb9c54bf0a1ae54d7b48b8e9612733df24d421a35dc7609"),
        (Writer.wrong, "6b94765a0690bdb7a9c0775b0c0e19b7ea87cdef7a4f93a6ca5c08f1aa4840c9"),
    ],
    ids=("tree", "rows", "nested", "long_number", "wrong"),
)
def test_prints_are_as_recorded(kind, recorded):
    """A marker outlives the version of the app that wrote it, so no body may ever get another print."""
    writer = Writer(kind.__name__)
    digest = hashlib.sha256()
    for _ in range(BODIES_OF_A_KIND):
        digest.update(f"{Fingerprint.of(body(writer, kind(writer)))}\n".encode())
    assert digest.hexdigest() == recorded
