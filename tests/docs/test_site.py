"""Tests how `make docs` prepares the documentation site: its navigation and links."""

import pytest

from docs.site.stage import ROOT, copy_linked, navigation


def test_every_page_is_in_the_navigation():
    listed = {
        path for section in navigation(ROOT) for pages in section.values() for page in pages for path in page.values()
    }
    pages = {str(page.relative_to(ROOT)) for page in ROOT.glob("docs/**/*.md") if "node_modules" not in page.parts}
    assert pages - listed == {"docs/index.md"}


def test_a_linked_source_file_becomes_a_page(tmp_path):
    copy_linked(ROOT, tmp_path)
    assert "](shared/idempotency/processing/pipeline.py.md)" in (tmp_path / "CONTRIBUTING.md").read_text()
    assert "class Pipeline" in (tmp_path / "shared/idempotency/processing/pipeline.py.md").read_text()


@pytest.mark.parametrize("link", ["[a](gone.md#b)", '<img src="gone.png">'])
def test_broken_link_is_reported_and_code_is_not_treated_as_a_link(tmp_path, link):
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/index.md").write_text(f"`f[T](x)`\n```python\nf[T](x)\n```\n{link}")
    with pytest.raises(FileNotFoundError, match=r"docs/index\.md links to gone"):
        copy_linked(tmp_path, tmp_path / "site")
