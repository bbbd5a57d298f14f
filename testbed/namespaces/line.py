"""Give a veth pair a line rate, which it lacks. Unlike `hop_line`, this needs no hop and splits GSO packets."""

import contextlib

from netqos.rig.devices import set_tbf
from netqos.rig.stalls import STALL_S

MAX_PACKET_BYTES = 20_000


def limit_line(wire, device, rate_bps):
    """Limit the traffic that `device` sends.

    A tbf loses the time by which its timer is later than its burst lasts, and the line then delivers less than the
    node's total. So the burst outlasts every delay that does not count as a stall. The peak rate only serves to split
    large GSO packets, as a line does; whole ones would delay other pods' ACKs on the node.
    """
    options = f"latency 50ms peakrate 10gbit mtu {MAX_PACKET_BYTES}"
    set_tbf(wire, device, rate_bps, burst_bytes=round(rate_bps / 8 * STALL_S), options=options)


def limit_gso(sender, device):
    """Keep the packets of new TCP connections within half of `MAX_PACKET_BYTES`, on paths that split none.

    A window can then gain or lose one packet of each of two flows, and stay within that allowance.
    """
    sender.run(["ip", "link", "set", device, "gso_max_size", str(MAX_PACKET_BYTES // 2)])


@contextlib.contextmanager
def small_tcp_window(receiver):
    """Keep the receive window of new TCP connections below 48 KiB."""
    name = "net/ipv4/tcp_rmem"
    before = receiver.run(["cat", f"/proc/sys/{name}"]).stdout.strip()
    receiver.set_sysctls({name: "4096 49152 49152"})
    try:
        yield
    finally:
        receiver.set_sysctls({name: before})
