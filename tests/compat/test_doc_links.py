"""The pages and sections that hints, alerts and comments name exist, also those of the latest release."""

import re

from testbed.environment import ROOT
from tests.compat.release import LATEST
from tests.packaging.project_files import headings

REFERENCE = re.compile(r"\b((?:docs|daemonset|systemd)/[\w/-]+\.md)(?:#([\w-]+))?")


def missing_targets(source):
    """Return the references in the product under `source` that the working tree does not resolve."""
    references = {
        reference
        for folder in ("agent", "plugins", "daemonset", "systemd")
        for path in (source / folder).rglob("*")
        if path.is_file() and path.suffix not in {".md", ".pyc"}
        for reference in REFERENCE.findall(path.read_text(encoding="utf-8", errors="replace"))
    }
    assert references
    return sorted(
        (page, anchor)
        for page, anchor in references
        if not (ROOT / page).is_file() or (anchor and anchor not in headings(ROOT / page))
    )


def test_released_references_resolve(tmp_path):
    LATEST.unpack(tmp_path)
    assert missing_targets(tmp_path) == []


def test_current_references_resolve():
    assert missing_targets(ROOT) == []


def test_a_missing_page_or_section_is_found(tmp_path):
    (tmp_path / "agent").mkdir()
    (tmp_path / "agent/hints.py").write_text("docs/gone.md, docs/alerts.md#gone and docs/alerts.md.")
    assert missing_targets(tmp_path) == [("docs/alerts.md", "gone"), ("docs/gone.md", "")]
