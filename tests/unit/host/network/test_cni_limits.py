"""Recognition of CNI limiters from kernel objects."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.host.network.cni_limits import THROTTLE_MAP, detect_cni_limits, findings
from netqos.host.network.coexistence import AttachedFilter, Device, ScanResult
from netqos.linux.bpf import Program
from netqos.linux.traffic_control import tc
from netqos.linux.traffic_control.tc import Filter, Qdisc
from netqos.model.inputs import CniLimiters
from netqos.model.levels import PerDirection
from netqos.model.pod_networks import CALICO_EBPF, CILIUM, OPEN_VSWITCH

WEB, DB, BWP, UP = 7, 8, 9, 2
TO_WEB = Qdisc(device=WEB, kind="tbf", handle=0x10000, parent=tc.ROOT, rate_bps=20_000_000)
FROM_DB = Qdisc(device=BWP, kind="tbf", handle=0x10000, parent=tc.ROOT, rate_bps=10_000_000)
TO_IFB = AttachedFilter(hook="ingress", by="clsact", filter=Filter(kind="u32", target=BWP))
SEEN = ScanResult(
    devices={
        WEB: Device(index=WEB, name="veth7", kind="veth", qdiscs=(TO_WEB,)),
        DB: Device(index=DB, name="veth8", kind="veth", hooked=(TO_IFB,)),
        BWP: Device(index=BWP, name="bwp0123", kind="ifb", qdiscs=(FROM_DB,)),
    },
    behind={WEB: frozenset({"10.88.0.10", "fd00:88::10"}), DB: frozenset({"10.88.0.11"})},
)
HELD_WEB = PerDirection(tx="", rx="tbf 20M on veth7")
FQ = Qdisc(device=UP, kind="fq", handle=0, parent=0x10001)
EDT = AttachedFilter(hook="egress", by="tcx", filter=Filter(kind="bpf", program="a program", program_id=5))
MANAGED = ScanResult(
    devices={UP: Device(index=UP, name="eth0", qdiscs=(FQ,), hooked=(EDT,))},
    programs={5: Program(id=5, name="cil_to_netdev", maps=("cilium_metrics", THROTTLE_MAP))},
)


def test_ingress_and_egress_limiters_are_detected() -> None:
    held = detect_cni_limits(SEEN, [UP])
    assert held == CniLimiters(
        by_address={
            "10.88.0.10": HELD_WEB,
            "fd00:88::10": HELD_WEB,
            "10.88.0.11": PerDirection(tx="tbf 10M on bwp0123, fed by veth8", rx=""),
        },
        rates_bps={"tbf 20M on veth7": 20_000_000, "tbf 10M on bwp0123, fed by veth8": 10_000_000},
        bursts_s=dict.fromkeys(held.rates_bps, 0),
    )
    (finding,) = findings(SEEN, held, [UP])
    assert (finding.code, "veth7, veth8" in finding.message) == ("limited-by-cni", True)


@pytest.mark.parametrize(
    ("pod_network", "counts"), [(CALICO_EBPF, False), (CILIUM, False), (OPEN_VSWITCH, True)]
)
def test_an_ingress_limiter_counts_only_where_no_packet_can_skip_it(pod_network, counts) -> None:
    held = detect_cni_limits(SEEN, [UP], pod_network=pod_network)
    assert bool(held.of(("10.88.0.10",)).rx) is counts
    assert held.of(("10.88.0.11",)).tx
    (finding,) = findings(SEEN, held, [UP])
    assert ("veth7" in finding.message) is counts


@pytest.mark.parametrize(
    "device",
    [
        replace(SEEN.devices[WEB], kind=""),
        replace(SEEN.devices[WEB], qdiscs=(replace(TO_WEB, kind="htb", rate_bps=0),)),
        replace(SEEN.devices[WEB], qdiscs=(replace(TO_WEB, parent=0x10001),)),
        replace(SEEN.devices[WEB], qdiscs=(replace(TO_WEB, handle=0x4E520000),)),
    ],
    ids=["no pod's device", "another kind", "not the root", "managed"],
)
def test_other_qdiscs_are_not_pod_limiters(device: Device) -> None:
    seen = replace(SEEN, devices={WEB: device})
    assert (detect_cni_limits(seen, [UP]), findings(seen, CniLimiters(), [UP])) == (CniLimiters(), ())


def test_a_veth_uplink_is_not_a_pod_device() -> None:
    seen = replace(SEEN, devices={WEB: SEEN.devices[WEB]})
    held = detect_cni_limits(seen, [WEB])
    assert (held, findings(seen, held, [WEB])) == (CniLimiters(), ())


def test_a_redirect_without_a_limiter_is_ignored() -> None:
    seen = replace(SEEN, devices={DB: SEEN.devices[DB], BWP: replace(SEEN.devices[BWP], qdiscs=())})
    assert detect_cni_limits(seen, [UP]) == CniLimiters()


def test_ciliums_bandwidth_manager_limits_egress() -> None:
    held = detect_cni_limits(MANAGED, [UP])
    assert held.of_all == PerDirection(tx="cil_to_netdev with cilium_throttle and fq on eth0", rx="")
    assert held.of(("10.0.0.1",)) == held.of_all
    assert [finding.subject for finding in findings(MANAGED, held, [UP])] == ["egress"]


@pytest.mark.parametrize(
    "seen",
    [
        replace(MANAGED, programs={5: Program(id=5, name="cil_to_netdev", maps=("cilium_metrics",))}),
        replace(MANAGED, programs={5: Program(id=5)}),
        replace(MANAGED, devices={UP: replace(MANAGED.devices[UP], qdiscs=())}),
        replace(MANAGED, devices={UP: replace(MANAGED.devices[UP], hooked=(replace(EDT, hook="ingress"),))}),
        replace(MANAGED, devices={3: MANAGED.devices[UP]}),
    ],
    ids=["without its map", "unreadable", "without fq", "on the way in", "no uplink"],
)
def test_cilium_without_its_bandwidth_manager_limits_nothing(seen: ScanResult) -> None:
    assert detect_cni_limits(seen, [UP]) == CniLimiters()
