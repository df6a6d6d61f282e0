"""Tests that the comparison of a guide's output notices a wrong result, and ignores only what varies between runs."""

import pytest

from tests.manual.transcript import Command, DevOutput, Save, contains_lines, matches, steps_of, with_outputs

PAGE = """```python
a = 1
```
```json title="b.json"
{}
```
```sh
azd up
```
```console
$ one \\
  two
old
$ three
```
```text title="dev"
line
```
"""


def test_a_page_is_read_as_steps_and_its_output_can_be_replaced():
    app, file, first, second, log = steps_of(PAGE)
    assert (app, file, log) == (
        Save("function_app.py", "a = 1\n", True),
        Save("b.json", "{}\n", False),
        DevOutput("line\n"),
    )
    assert first == Command("one \\\n  two", "old\n", PAGE.index("old"))
    assert with_outputs(PAGE, {first: "new  \n", second: "more"}) == PAGE.replace(
        "old\n$ three\n", "new\n$ three\nmore\n"
    )


@pytest.mark.parametrize(
    ("shown", "real", "same"),
    [
        ('{"cents": 500}', '{"cents": 1000}', False),
        ("Copy 1: processed", "Copy 1: processed\nCopy 2: processed", False),
        ("", "Error", False),
        ("retried within 60 s.", "retried within 30 s.", False),
        ("a\n...\nz", "a\nb\nc\nz", True),
        ("a\n...\nz", "a\nb\nc", False),
        ("2026-01-01 09:00:00  processed", "2027-02-03 10:11:12 processed", True),
        ("2 passed in 0.41s", "2 passed in 12.03s", True),
        ("2 passed in 0.41s", "1 passed in 0.41s", False),
    ],
)
def test_output_is_compared(shown, real, same):
    assert matches(shown, real) is same


def test_the_lines_of_dev_must_appear_in_order():
    assert contains_lines("one\nthree", "09:00:00 one\ntwo\nthree")
    assert not contains_lines("three\none", "one\ntwo\nthree")
    assert not contains_lines("one\none", "one\ntwo")
