"""Checks that the failure report in docs/testing.md is the real output of `verify`."""

import pytest

from .pages import path_of, source_of


async def test_documented_write_skew_report_matches_the_real_output():
    page = {"__name__": __name__}
    exec(source_of("testing.md").replace(", for_update=True", ""), page)  # noqa: S102
    with pytest.raises(AssertionError) as raised:
        await page["test_survives_crashes_and_races"]()
    shown = path_of("testing.md").read_text(encoding="utf-8").split("```text\n")[1].split("```")[0]
    assert str(raised.value).startswith(shown)


@pytest.mark.parametrize(
    ("correct", "wrong"),
    [
        ('not current or current["revision"] < message["revision"]', "True"),
        ('work.effect("mail", mailer.value.send, request=message)', "mailer.value.send()"),
    ],
)
async def test_the_documented_invariant_finds_both_mistakes(correct, wrong):
    page = {"__name__": __name__}
    exec(source_of("testing.md").replace(correct, wrong), page)  # noqa: S102
    with pytest.raises(AssertionError, match="The invariant does not hold"):
        await page["test_the_newest_limit_wins_and_each_change_is_mailed_once"]()
