"""Bound the findings of one pod. Each costs memory, a log line and an Event, and a tenant writes their cause."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from netqos.model.health import Finding, Severity
from netqos.parsing.issues import Code

MAX_POD_FINDINGS = 8


def limit_findings(findings: Sequence[Finding]) -> tuple[Finding, ...]:
    """Return at most `MAX_POD_FINDINGS`, in their order. If any are left out, the last one says so.

    The first finding of every code is kept before the second of any, so many mistakes of one kind hide no other kind.
    """
    if len(findings) <= MAX_POD_FINDINGS:
        return tuple(findings)
    seen: Counter[str] = Counter()
    ranks = []
    for index, finding in enumerate(findings):
        is_minor = finding.severity is Severity.INFO or finding.code == Code.UNKNOWN_KEY.value
        ranks.append((seen[finding.code] > 0, is_minor, index))
        seen[finding.code] += 1
    *kept, last = (findings[index] for index in sorted(rank[2] for rank in sorted(ranks)[:MAX_POD_FINDINGS]))
    note = " (further findings are not shown)"
    return (*kept, replace(last, message=last.message.removesuffix(note) + note))
