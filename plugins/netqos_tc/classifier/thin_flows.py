"""The rules that move the host's thin flows, such as DNS queries and heartbeats, out of the queue of its uploads.

`fq_codel` is no substitute, because some kernels lack it, and its buckets sometimes put a query beside an upload.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from netqos.model.host_ingress import THIN_BYTES_PER_S
from netqos_tc.classifier.matches import ip
from netqos_tc.model import handles

CHAIN: Final = "thin"

_LEAVES: Final = {"": handles.HOST, "critical ": handles.CRITICAL}
"""The leaves whose flows are measured, by the prefix of their rules' comments."""

_METERED_PROTOCOLS: Final = (1, 6, 17, 58)  # ICMP, TCP, UDP and ICMPv6
_FLOWS: Final = {version: f"{ip(version)} daddr . th sport . th dport" for version in (4, 6)}
SETS: Final = {
    f"{name}{version}": f"typeof {flow}; flags dynamic, timeout; timeout {timeout}; size 65536;"
    for version, flow in _FLOWS.items()
    for name, timeout in (("rate", "2s"), ("bulk", "1s"))
}
"""The declaration of each set. Packets fill them, so they are never read."""


def entry_rules() -> Iterator[tuple[str, str]]:
    """Yield the comment and text of the rules that lead from `output` to the chain.

    UDP without a process's socket is a tunnel's. It keeps the host's class, by which `netqos_tc_restore` knows it.
    """
    for prefix, minor in _LEAVES.items():
        yield f"{prefix}thin", f"meta priority {_classid(minor)} meta l4proto != udp goto {CHAIN}"
        yield f"{prefix}thin udp", f"meta priority {_classid(minor)} meta skuid >= 0 goto {CHAIN}"


def chain_rules() -> Iterator[tuple[str, str]]:
    """Yield the chain's rules. A flow stays with the uploads until it has been thin for a second, to keep its order."""
    # In IP-in-IP, GRE or ESP, the place of the ports holds values that can differ within one flow.
    others = " ".join(f"meta l4proto != {number}" for number in _METERED_PROTOCOLS)
    yield "no ports", f"{others} accept"
    # Without a burst, nft 1.0.6 cannot load its own listing of the set's elements.
    limit = f"limit rate over {THIN_BYTES_PER_S} bytes/second burst 1 bytes"
    for version, flow in _FLOWS.items():
        is_fast = f"update @rate{version} {{ {flow} {limit} }}"
        yield f"rate{version}", f"{is_fast} update @bulk{version} {{ {flow} }} accept"
        yield f"bulk{version}", f"{flow} @bulk{version} accept"
    for prefix, minor in _LEAVES.items():
        yield (
            f"{prefix}slow",
            f"meta priority {_classid(minor)} meta priority set {_classid(handles.THIN_LEAVES[minor])}",
        )


def _classid(minor: int) -> str:
    return handles.text(handles.class_id(minor))
