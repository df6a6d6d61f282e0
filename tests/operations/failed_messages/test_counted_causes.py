"""A preview lists each cause, and hides only the values that differ too often to be one."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from shared.operations.failed_messages.grouping import Cause, count_causes

TEMPLATES = [
    "Gateway said {status} for parcel {parcel}",
    "Parcel {parcel} got {status} at 10:00:{parcel}",
    "Room {room} and parcel {parcel}: error E{status}",
]


def counts_of(texts, ids=()):
    return count_causes(Cause.of_text(text, ids) for text in texts)


@given(st.sampled_from(TEMPLATES), st.dictionaries(st.integers(400, 599), st.integers(1, 60), min_size=1, max_size=20))
def test_each_status_is_counted_among_any_number_of_parcels(template, statuses):
    failures = enumerate(Counter(statuses).elements(), 1_000)
    texts = [template.format(status=status, parcel=parcel, room=parcel % 2) for parcel, status in failures]

    counts = counts_of(texts, ids=["1"] if len(statuses) <= 10 else ["0", "1"])

    assert {
        status: sum(count for count, text in counts if str(status) in words_of(text)) for status in statuses
    } == statuses


def words_of(text):
    return text.replace("E", "").split()


def test_a_few_texts_are_listed_in_full():
    texts = ["Gateway said 410 for parcel 7", "Gateway said 410 for parcel 8"]
    assert counts_of(texts) == [(1, text) for text in texts]


def test_long_texts_that_differ_only_in_their_last_words_are_counted_together():
    start = "The gateway has refused it. " * 10
    [(count, text)] = counts_of(f"{start}Code 410 for {'x' * length}" for length in range(1, 31))
    assert (count, text) == (30, f"{start}Code 410#")


def test_causes_that_are_too_many_to_list_are_counted():
    counts = counts_of(f"No {'x' * length}" for length in range(1, 54))
    assert (len(counts), counts[-1]) == (51, (3, "3 more causes"))
