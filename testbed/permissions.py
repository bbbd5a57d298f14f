"""Entries of `policy.namespaces` for tests and benchmarks that put pods of ordinary namespaces in L0."""

from __future__ import annotations

from typing import Any

ALL_LEVELS = ["l0", "l1", "l2"]

L0_FOR_ALL: list[dict[str, Any]] = [
    {"match": ["kube-system"], "minimum": True, "dscp": ["0-63"]},
    {"match": ["*"], "levels": ALL_LEVELS},
]
"""The default permissions, except that every namespace may use L0."""
