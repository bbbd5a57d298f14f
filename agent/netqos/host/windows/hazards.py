"""Recognise the kernels on which lowering receive windows could harm connections."""

from __future__ import annotations

import contextlib
import platform
from pathlib import Path
from typing import Final

from netqos.linux import bpf

LIBERAL_SYSCTL: Final = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal")

_TOLERANT_CONNTRACK: Final = (6, 1)
"""Earlier, conntrack accepts a late segment only within the largest window that it has seen. An older one is INVALID,
misses NAT, and is answered with a reset. Linux commit 6e250dcbff1d ends that."""

_PREEMPTIBLE_SOFTIRQS: Final = (6, 18)
"""From then on, PREEMPT_RT lets one packet interrupt another on the same CPU, so that both use `nq_segment`."""


def find_hazard() -> str:
    """Return why no window may be lowered on this node now, or an empty text."""
    version = bpf.kernel_version()
    if version >= _PREEMPTIBLE_SOFTIRQS and "PREEMPT_RT" in platform.version():
        return "on a PREEMPT_RT kernel from Linux 6.18, the window programs could corrupt a packet"
    if version < _TOLERANT_CONNTRACK and not _is_conntrack_liberal():
        return (
            "before Linux 6.1, conntrack could reset connections with lowered windows, "
            "unless the sysctl net.netfilter.nf_conntrack_tcp_be_liberal is 1"
        )
    return ""


def _is_conntrack_liberal() -> bool:
    with contextlib.suppress(OSError):
        return LIBERAL_SYSCTL.read_text(encoding="ascii").strip() != "0"
    return False
