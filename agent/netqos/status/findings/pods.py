"""Summarize the pods' findings for `/v1/status`: one finding per code, however many pods have it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from netqos.model.composed import PodView
from netqos.model.health import Finding, Severity
from netqos.parsing.issues import REJECTIONS

_MAX_NAMES: Final = 3
_ALWAYS_LISTED: Final = "not-allowed"
"""Listed although it also counts as a rejected input, because nothing else shows which part of a rule was denied."""


def summarize(pods: Iterable[PodView]) -> tuple[Finding, ...]:
    """Merge the pods' warnings and errors by code. Rejected inputs are omitted, because status counts them."""
    by_code: dict[str, list[tuple[PodView, Finding]]] = {}
    for pod in pods:
        for finding in filter(_is_listed, pod.findings):
            by_code.setdefault(finding.code, []).append((pod, finding))
    return tuple(_merge(group) for group in by_code.values())


def _is_listed(finding: Finding) -> bool:
    is_counted = finding.code in REJECTIONS and finding.code != _ALWAYS_LISTED
    return finding.severity is not Severity.INFO and not is_counted


def _merge(group: Sequence[tuple[PodView, Finding]]) -> Finding:
    """Return the first finding, extended with the number of others and the names of their pods."""
    first = group[0][1]
    if len(group) == 1:
        return first
    names = list(dict.fromkeys(pod.full_name for pod, _finding in group))
    return replace(
        first,
        subject=first.subject if len(names) == 1 else f"{len(names)} pods",
        message=f"{first.message}; {len(group) - 1} more with this code, in {', '.join(_abbreviate(names))}",
        hint="; ".join(filter(None, (first.hint, "`netqosctl explain POD` shows the details"))),
    )


def _abbreviate(names: Sequence[str]) -> Iterator[str]:
    yield from names[:_MAX_NAMES]
    if len(names) > _MAX_NAMES:
        yield f"and {len(names) - _MAX_NAMES} more"
