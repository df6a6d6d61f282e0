"""What local/sdk_tests/README.md tells of the SDKs' tests is what is expected of them."""

from collections import Counter

from local.sdk_tests.__main__ import SUITES
from local.sdk_tests.expectations import Kind, read_expectations
from local.sdk_tests.files import PROJECT

WORDS = {Kind.FAILS: "fail", Kind.BY_CHANCE: "fail or pass", Kind.NOT_OFFERED: "not offered", Kind.SKIPPED: "skipped"}


def rows() -> list[str]:
    """The table's lines: of each package how many tests pass, and how many do not for each reason."""
    lines = []
    for suite in SUITES.values():
        files = read_expectations(suite.expectations).values()
        passed = sum(file.passed or 0 for file in files)
        lines.append(f"| {suite.package} | {passed} | **pass**, in {len(files)} files |")
        reasons = Counter(reason for file in files for reason in file.reasons.values())
        for kind, word in WORDS.items():
            lines += [
                f"| | {count} | {word}: {reason.text} |"
                for reason, count in reasons.most_common()
                if reason.kind is kind
            ]
    return lines


def test_the_readme_has_every_reason() -> None:
    """In one table, in this order, with the numbers as they are."""
    assert "\n".join(rows()) in (PROJECT / "local" / "sdk_tests" / "README.md").read_text()
