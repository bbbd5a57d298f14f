"""Recognise the kernels on which lowering receive windows could harm connections."""

from __future__ import annotations

import platform
from typing import Final

from netqos.linux import bpf

_PREEMPTIBLE_SOFTIRQS: Final = (6, 18)
"""From then on, PREEMPT_RT lets one packet interrupt another on the same CPU, so that both use `nq_segment`."""


def find_hazard() -> str:
    """Return why no window may be lowered on this node now, or an empty text."""
    if bpf.kernel_version() >= _PREEMPTIBLE_SOFTIRQS and "PREEMPT_RT" in platform.version():
        return "on a PREEMPT_RT kernel from Linux 6.18, the window programs could corrupt a packet"
    return ""
