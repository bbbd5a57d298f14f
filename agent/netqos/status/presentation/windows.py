"""Describe the receive windows of the node and of a pod."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from netqos.engine.usage.full_time import HOST
from netqos.engine.windows.coverage import MEMORY_S
from netqos.model.composed import PodView
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Level
from netqos.model.windows import State, Treatment, WindowReport
from netqos.status import schema
from netqos.status.findings.repeats import listed

_MIN_SHARE: Final = 0.02
"""A smaller part is not listed. Handshakes and late retransmissions make up 1% of many short downloads."""

_LARGE_SHARE: Final = 0.1
"""A download is large from this part of the total."""

_CAUSES: Final[Mapping[Treatment, str]] = {
    Treatment.NO_SERVICE: "no service was receiving traffic, and windows are lowered only for a service",
    Treatment.NOT_TCP: "it uses another protocol than TCP, such as QUIC",
    Treatment.UNKNOWN_SCALE: "netqos has not seen its connections' handshakes, and could not read their sockets",
    Treatment.TABLE_FULL: "the pod has more connections than netqos follows for one pod",
    Treatment.DISTANT: "its senders are more than 5 ms away",
    Treatment.OPTIONS: "its connections use TCP-MD5, TCP-AO or MPTCP, or lack SACK",
    Treatment.IGNORED: "its senders ignore the window",
    Treatment.STALLED: "its connections stalled under lower windows",
    Treatment.HOST: "the workload uses the host's network",
    Treatment.RULE: "the pod has an ingress rule for another level",
    Treatment.UNSEEN: "it does not pass the window programs; `netqosctl doctor` says why",
}
_NO_ADOPTION: Final = ", which needs CAP_PERFMON and a kernel with BTF"


def of_node(report: WindowReport) -> schema.NodeWindowsWire:
    """Return the node's state."""
    share = report.bounded_share
    return schema.NodeWindowsWire(
        state=report.state.value,
        reason=report.reason,
        bounded_share=None if share is None else round(share, 3),
    )


def of_pod(report: WindowReport, pod: PodView) -> schema.PodWindowsWire | None:
    """Return the treatment of a pod's recent downloads, or None unless the pod is in L2."""
    if pod.level is not Level.L2 or pod.uid == DOWNLOADS_UID:
        return None
    downloads = report.pods.get(pod.uid, {})
    total_bytes = sum(downloads.values())
    shares = {treatment: amount / total_bytes for treatment, amount in downloads.items()}
    return schema.PodWindowsWire(
        bounded_share=round(shares.get(Treatment.BOUNDED, 0), 3) if shares else None,
        left_alone=[
            schema.LeftAloneWire(cause=treatment.value, share=round(share, 3), text=_cause(report, treatment))
            for treatment, share in sorted(shares.items(), key=lambda item: -item[1])
            if treatment is not Treatment.BOUNDED and share >= _MIN_SHARE
        ],
        node=of_node(report),
    )


def missed_downloads(
    report: WindowReport, pods: Sequence[PodView], *, total_bps: int, host_bps: float
) -> str:
    """Name the large downloads that windows miss now, with the cause for the largest. Return nothing without any.

    `host_bps` is the rate of the host's downloads in L2, which the report lacks because they belong to no pod.
    """
    if report.state in {State.OFF, State.UNAVAILABLE}:
        return f"receive windows are not in use ({report.reason})"
    missed = {
        pod.full_name: {
            treatment: amount
            for treatment, amount in report.pods.get(pod.uid, {}).items()
            if treatment not in {Treatment.BOUNDED, Treatment.NO_SERVICE}
        }
        for pod in pods
    }
    rates_bps = {name: 8 * sum(amounts.values()) / MEMORY_S for name, amounts in missed.items()}
    rates_bps[HOST] = host_bps
    large = [name for name, bps in rates_bps.items() if bps >= _LARGE_SHARE * total_bps]
    if not large:
        return ""
    largest, *others = sorted(large, key=lambda name: -rates_bps[name])
    if largest == HOST:
        cause = "they act only on the connections of pods"
    else:
        cause = _cause(report, max(missed[largest], key=missed[largest].__getitem__))
    more = f", and also of {listed(others)}" if others else ""
    return f"receive windows miss a large download of {largest} ({cause}){more}"


def _cause(report: WindowReport, treatment: Treatment) -> str:
    lacks_adoption = treatment is Treatment.UNKNOWN_SCALE and not report.can_adopt
    return _CAUSES[treatment] + (_NO_ADOPTION if lacks_adoption else "")
