"""The names of the pod networks that forward packets past nftables, as status shows them."""

from typing import Final

CALICO_EBPF: Final = "Calico's eBPF mode"
CILIUM: Final = "Cilium"
OPEN_VSWITCH: Final = "Open vSwitch"

MAY_SKIP_POD_DEVICES: Final = frozenset({CALICO_EBPF, CILIUM})
"""These can hand a packet to a pod with `bpf_redirect_peer`, past the hooks and the qdisc of its host-side device."""
