"""Helpers for file-based backends: write and merge JSON tables, and describe file contents in a plan."""

from __future__ import annotations

import json
from collections.abc import Mapping

from netqos.model.ids import WORKLOAD_PREFIX

MAX_NAMES_SHOWN = 3
MAX_NAME_LENGTH = 40


def json_table(entries: Mapping[str, object]) -> bytes:
    """Serialise a mapping as a JSON object with one entry per line, in order, ending in a newline."""
    lines = ",\n".join(f"{json.dumps(key)}: {json.dumps(entry)}" for key, entry in entries.items())
    return f"{{\n{lines}\n}}\n".encode() if lines else b"{}\n"


def merge_json_tables(existing: bytes, wanted: bytes) -> bytes:
    """Merge the desired table `wanted` over the table `existing`, sorted by key.

    Malformed existing content is dropped. So are workloads missing from `wanted`: they come from the configuration
    file, which is always available.
    """
    before = json_object(existing) or {}
    kept = {
        key: entry
        for key, entry in before.items()
        if isinstance(entry, dict) and not key.startswith(WORKLOAD_PREFIX)
    }
    merged = {**kept, **(json_object(wanted) or {})}
    return json_table(dict(sorted(merged.items())))


def describe_content(content: bytes) -> str:
    """Summarise a file as `12 entries, 345 bytes`, or by size alone if it is not a table."""
    entries = _entries(content)
    size = f"{len(content)} bytes"
    return size if entries is None else f"{_count(len(entries), 'entry', 'entries')}, {size}"


def describe_difference(old: bytes, new: bytes) -> str:
    """Name the first few added, removed and changed entries. Give only the sizes if a side is not a table."""
    before, after = _different_entries(old, new)
    if before is None or after is None:
        return f"{len(old)} bytes -> {len(new)} bytes"
    changed = [key for key in after if key in before and before[key] != after[key]]
    parts = [
        _list("add", [key for key in after if key not in before]),
        _list("remove", [key for key in before if key not in after]),
        _list("change", [_describe_change(key, before[key], after[key]) for key in changed]),
    ]
    return "; ".join(part for part in parts if part) or "another order"


def _different_entries(
    old: bytes, new: bytes
) -> tuple[Mapping[str, object] | None, Mapping[str, object] | None]:
    """Parse both files, skipping identical lines if both are in `json_table` format.

    Parsing two whole files of 500 pods with rules takes 60 ms.
    """
    if all(content.startswith(b"{\n") and content.endswith(b"\n}\n") for content in (old, new)):
        lines = [[line.rstrip(b",") for line in content.splitlines()[1:-1]] for content in (old, new)]
        common = set(lines[0]).intersection(lines[1])
        rest = (b",".join(line for line in file_lines if line not in common) for file_lines in lines)
        before, after = (json_object(b"{" + entries + b"}") for entries in rest)
        if before is not None and after is not None:
            return before, after
    return _entries(old), _entries(new)


def _entries(content: bytes) -> Mapping[str, object] | None:
    """Parse a JSON object or `key value` lines. Return None for any other format."""
    if content.startswith((b"{", b"[")):
        return json_object(content)
    lines = [line.split() for line in content.decode(errors="replace").splitlines() if line.strip()]
    return {words[0]: words[1] for words in lines} if all(len(words) == 2 for words in lines) else None


def json_object(content: bytes) -> Mapping[str, object] | None:
    """Parse a JSON object. Return None for any other content."""
    try:
        document = json.loads(content)
    except (ValueError, RecursionError):
        return None
    return document if isinstance(document, dict) else None


def _describe_change(key: str, old: object, new: object) -> str:
    text = f"{key} {old} -> {new}"
    return text if len(text) <= 2 * MAX_NAME_LENGTH else key


def _list(verb: str, names: list[str]) -> str:
    if not names:
        return ""
    shown = [name if len(name) <= 2 * MAX_NAME_LENGTH else name[:MAX_NAME_LENGTH] + "..." for name in names]
    more = f" and {len(names) - MAX_NAMES_SHOWN} more" if len(names) > MAX_NAMES_SHOWN else ""
    return f"{verb} {', '.join(shown[:MAX_NAMES_SHOWN])}{more}"


def _count(number: int, singular: str, many: str) -> str:
    return f"{number} {singular if number == 1 else many}"
