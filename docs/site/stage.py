"""Collects the site's sources for Zensical: `python -m docs.site.stage FOLDER`.

The site has the repository's layout, so one relative link works both there and on GitHub. Pages and images are found by
following links from docs/index.md, which is also the navigation. A linked source file becomes a page.
"""

import json
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_INDEX = Path("docs/index.md")
_IMAGES = {".png", ".svg"}
_CODE_OR_LINK = re.compile(r'```.*?```|`[^`\n]*`|(?P<before>\]\(|src="|srcset=")(?!\w+:)(?P<path>[^)"#\s]+)', re.DOTALL)


def navigation(root: Path) -> list[dict[str, list[dict[str, str]]]]:
    """The sections and links of the contents page."""
    return [
        {
            section.partition("\n")[0]: [
                {title: _resolve(root, _INDEX, link).as_posix()}
                for title, link in re.findall(r"\[(.+?)\]\((.+?)\)", section)
            ]
        }
        for section in (root / _INDEX).read_text(encoding="utf-8").split("\n## ")[1:]
    ]


def copy_linked(root: Path, target: Path, file: Path = _INDEX) -> None:
    """Copy a file and everything that it links to. Raises `FileNotFoundError` for a broken link."""
    copy = target / _staged_name(str(file))
    if copy.exists():
        return
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(root / file, copy)  # before following links, which may lead back here
    if file.suffix in _IMAGES:
        return

    def follow(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        copy_linked(root, target, _resolve(root, file, match["path"]))
        return match["before"] + _staged_name(match["path"])

    text = copy.read_text(encoding="utf-8")
    if file.suffix == ".md":
        text = _CODE_OR_LINK.sub(follow, text)
    else:
        text = f"---\nsearch:\n  exclude: true\n---\n# {file.as_posix()}\n\n````{file.suffix[1:]}\n{text}\n````\n"
    copy.write_text(text, encoding="utf-8")


def _staged_name(path: str) -> str:
    return path if Path(path).suffix in {".md", *_IMAGES} else f"{path}.md"


def _resolve(root: Path, page: Path, link: str) -> Path:
    file = (root / page.parent / link).resolve()
    if not (file.is_file() and file.is_relative_to(root)):
        raise FileNotFoundError(f"{page} links to {link}, which is not a file in the repository.")
    return file.relative_to(root)


def stage(folder: Path) -> None:
    """Write the pages and the configuration into a new folder."""
    here, pages = Path(__file__).parent, folder / "pages"
    folder.mkdir(parents=True)
    copy_linked(ROOT, pages)
    shutil.copy(here / "site.css", pages)
    shutil.copy(here / "node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js", pages)
    (folder / "mkdocs.yml").write_text(f"{(here / 'mkdocs.yml').read_text()}nav: {json.dumps(navigation(ROOT))}\n")


if __name__ == "__main__":
    try:
        stage(Path(sys.argv[1]))
    except OSError as error:
        sys.exit(str(error))
