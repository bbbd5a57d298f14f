"""Resolve `auto` in `backends` to tc or ebpf, from the pod network, the backends' probes and `first_choice`.

Traffic never affects the choice, because a pod could then switch its node's backend.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import Final

from netqos.backend import Capabilities
from netqos.model.health import Finding, Severity, warning
from netqos.settings.values import AUTO_BACKEND

TC: Final = "tc"
EBPF: Final = "ebpf"
TERWAY: Final = "terway"

BECAUSE: Final = ", because "
"""Separates the backend from the rest of `Choice.reason`."""

Probe = Callable[[str], Awaitable[Capabilities]]
"""Probes a backend by name, and never raises."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """The enabled backends in order.

    `setting` is the key that names them (`backends` or `netQOSPolicy`), or empty if `auto` chose. `reason` then says
    which backend it chose and why. A choice `is_provisional` while a backend that it would prefer cannot run, or while
    it rests on a verdict that is not final.
    """

    names: tuple[str, ...] = ()
    setting: str = ""
    reason: str = ""
    findings: tuple[Finding, ...] = ()
    is_provisional: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The backend for a node on which both tc and ebpf would work, and the reason.

    A verdict `is_tentative` if it rests on a failed read, which may succeed later. It is then not saved.
    """

    backend: str
    reason: str
    is_tentative: bool = False


def why_pods_need_ebpf(pod_network: str, egress_filter: str) -> str:
    """Return why tc may not see the pods' packets, or "". The arguments are as in `NodeFacts`.

    tc redirects a pod's ingress with the last filter of the hook, so that no packet skips a network policy. A filter
    that accepts a packet ends the hook before that, and the verdict of a foreign program cannot be read.
    """
    if pod_network:
        return f"pods are attached through {pod_network}"
    if egress_filter:
        return f"a foreign filter ({egress_filter}) can accept the pods' ingress before tc shapes it"
    return ""


async def choose(
    configured: tuple[str, ...],
    ebpf_reason: str,
    probe: Probe,
    *,
    keep: str = "",
    verdict: Verdict | None = None,
) -> Choice:
    """Resolve the list `backends`. `ebpf_reason` is the result of `why_pods_need_ebpf`.

    `auto` stays with the backend `keep`, if that can run. Without a `verdict`, it prefers tc.
    """
    if AUTO_BACKEND not in configured:
        return Choice(names=configured, setting="backends")
    if keep and (await probe(keep)).available:
        choice = Choice(names=(keep,), reason="it ran before, and the Node and its pods are not known yet")
    else:
        choice = await _choose_kernel_backend(ebpf_reason, probe, verdict)
    (chosen,) = choice.names
    return replace(
        choice,
        names=tuple(chosen if name == AUTO_BACKEND else name for name in configured),
        reason=f"{chosen}{BECAUSE}{choice.reason}",
    )


async def _choose_kernel_backend(ebpf_reason: str, probe: Probe, verdict: Verdict | None) -> Choice:
    if ebpf_reason:
        return await _prefer_ebpf(ebpf_reason, probe)
    if verdict is not None and verdict.backend == EBPF:
        return await _prefer_ebpf(verdict.reason, probe)
    tc = await probe(TC)
    if not tc.available:
        choice = await _prefer_ebpf(f"tc cannot run ({describe_errors(tc)})", probe)
        return replace(choice, is_provisional=True)
    if tc.degraded:
        return await _prefer_ebpf(tc.degraded, probe)
    reason = verdict.reason if verdict else "neither the pod network, the kernel nor an uplink needs ebpf"
    return Choice(names=(TC,), reason=reason)


async def _prefer_ebpf(reason: str, probe: Probe) -> Choice:
    """Choose ebpf for `reason`. If it cannot run, choose tc and report what ebpf lacks."""
    ebpf = await probe(EBPF)
    if ebpf.available:
        return Choice(names=(EBPF,), reason=reason)
    finding = warning(
        "backend-fallback",
        f"backend {EBPF}",
        f"auto would choose it, because {reason}, but it cannot run: {describe_errors(ebpf)}",
        hint=next((finding.hint for finding in ebpf.findings if finding.hint), "run `netqosctl doctor`"),
    )
    return Choice(names=(TC,), reason="ebpf cannot run", findings=(finding,), is_provisional=True)


def describe_errors(probed: Capabilities) -> str:
    """Say why a backend cannot run."""
    errors = [finding.message for finding in probed.findings if finding.severity is Severity.ERROR]
    return "; ".join(errors) or "its probe failed"
