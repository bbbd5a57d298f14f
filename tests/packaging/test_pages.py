"""Every documentation page is linked, and every link resolves."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from testbed.environment import ROOT
from tests.packaging.project_files import headings, tracked_files

PAGES = sorted(name for name in tracked_files() if name.endswith(".md"))
LINK = re.compile(r"\]\((?!https?:)([^)\s#]*)#?([^)\s]*)\)")
DECISIONS = ROOT / "docs" / "decisions"


def targets(name: str) -> list[tuple[Path, str]]:
    """Return a page's links within the repository, each as a file and an optional anchor."""
    text = (ROOT / name).read_text(encoding="utf-8")
    folder = (ROOT / name).parent
    return [
        ((folder / path).resolve() if path else ROOT / name, heading) for path, heading in LINK.findall(text)
    ]


@pytest.mark.parametrize("name", PAGES)
def test_links_resolve(name: str) -> None:
    lost = [
        (path.name, heading)
        for path, heading in targets(name)
        if not path.exists() or (heading and heading not in headings(path))
    ]
    assert lost == []


def test_every_page_of_the_docs_is_linked_to() -> None:
    linked = {path for name in PAGES for path, _ in targets(name) if path != ROOT / name}
    assert [name for name in PAGES if name.startswith("docs/") and ROOT / name not in linked] == []


def test_decision_index_lists_every_decision_by_number() -> None:
    text = (DECISIONS / "README.md").read_text(encoding="utf-8")
    listed = re.findall(r"^\| \[(\d+)\]\(([^)]+)\)", text, re.MULTILINE)
    assert listed == [(path.name[:4], path.name) for path in sorted(DECISIONS.glob("0*.md"))]
