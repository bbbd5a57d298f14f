"""Note in a quota's ledger when and how a cluster has counted, for `kubectl netqos quota`."""

from __future__ import annotations

from netqos.cluster.ledgers.ledger import Ledger
from netqos.cluster.model.documents import format_time, mapping, parse_time
from netqos.cluster.model.placement import Mode

REPORTED_AT, PLACEMENT = "reportedAt", "placement"
"""Fields of a cluster's entry in `status.observed`."""

CHECK_S = 60.0
_RENEW_S = 240.0
"""With a resync every `CHECK_S`, a report is at most five minutes old."""


def note_mode(ledger: Ledger, cluster: str, mode: Mode) -> None:
    """Record the placement mode, on which the charges depend."""
    ledger.observed[cluster] = {**mapping(ledger.observed, cluster), PLACEMENT: mode.value}


def note_time(ledger: Ledger, cluster: str, now_s: float) -> None:
    """Renew the time of a cluster's report if it is old, or if the ledger is written anyway."""
    entry = mapping(ledger.observed, cluster)
    if abs(now_s - (parse_time(entry.get(REPORTED_AT)) or 0)) >= _RENEW_S or ledger.changed_status():
        ledger.observed[cluster] = {**entry, REPORTED_AT: format_time(now_s)}
