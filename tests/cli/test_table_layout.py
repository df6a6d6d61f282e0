"""Tables stay readable on a narrow terminal."""

import random

from rich.cells import cell_len

from shared.cli.terminal.tables import lay_out


def test_cells_that_do_not_fit_follow_on_one_indented_line():
    row = ["2026-01-31 12:00:30.000", "ada@example.com", "Discarded", "place_order:17", "order-20260131/placed"]
    assert list(lay_out([[*row, "succeeded", "", "A test order."]], 80)) == [
        "2026-01-31 12:00:30.000  ada@example.com  Discarded  place_order:17",
        "    order-20260131/placed  succeeded  A test order.",
    ]


def test_the_cells_on_a_second_line_stay_under_their_headings():
    rows = [["name", "message id", "age", "cause"], ["orders:17", "m" * 28, "12 min", "The card was declined, twice."]]
    assert list(lay_out(rows, 40))[1::2] == ["    age     cause", "    12 min  The card was declined,"]


def test_a_wide_last_column_wraps_in_place():
    assert list(lay_out([["reason", "The card was declined."], ["id", "m1"]], 20)) == [
        "reason  The card was",
        "        declined.",
        "id      m1",
    ]


def test_every_word_is_kept_whole_and_in_order_within_the_width():
    chance = random.Random(1)  # noqa: S311

    def cell():
        return " ".join(chance.choice("a語") * chance.randint(1, 12) for _ in range(chance.randint(0, 3)))

    for _ in range(200):
        columns = chance.randint(1, 8)
        rows = [[cell() for _ in range(columns)] for _ in range(3)]
        lines = list(lay_out(rows, 80))
        assert " ".join(lines).split() == " ".join(map(" ".join, rows)).split()
        assert all(cell_len(line) <= 80 for line in lines)
