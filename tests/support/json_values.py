"""Generates JSON values that a store accepts, including lists of dicts that are long enough to be examined together."""

from hypothesis import strategies as st

_texts = st.text('a"\\\né', max_size=8) | st.sampled_from(["\x01" * 200, "😀" * 200])
_scalars = st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.floats(allow_nan=False, allow_infinity=False)


def _containers(values):
    dicts = st.dictionaries(_texts, values, max_size=3)
    return dicts | st.lists(values, max_size=3) | st.lists(dicts, min_size=1, max_size=3).map(lambda few: few * 8)


json_values = st.recursive(_scalars | _texts, _containers, max_leaves=8)
