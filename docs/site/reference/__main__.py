"""Rewrites the generated pages that are out of date."""

import click

from . import ROOT, pages

for page, text in pages().items():
    if not page.exists() or page.read_text(encoding="utf-8") != text:
        page.write_text(text, encoding="utf-8", newline="\n")
        click.echo(f"Updated {page.relative_to(ROOT).as_posix()}. Commit it with your change.")
