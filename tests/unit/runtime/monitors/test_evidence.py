"""Verdicts from constructed counters, and how status shows them."""

from dataclasses import replace

import pytest

from netqos.engine.evidence import CLEARING_WINDOWS
from netqos.host.evidence.counting import Counts
from netqos.host.evidence.origins import Origin, origins
from netqos.host.network.pod_traffic import DeviceReading
from netqos.linux.network.links import IFF_LOOPBACK, Link
from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.health import error, warning
from netqos.model.levels import Direction
from netqos.runtime.backends.choice import Choice
from netqos.runtime.monitors.evidence import report
from netqos.runtime.monitors.evidence.tracks import STILL, Totals, Track
from netqos.status.enforcement import Enforcement
from netqos.status.evidence import count_verdicts
from netqos.status.findings.collect import Findings
from tests.unit.status.sample import DESIRED, PODS, TC, composition, view

BYPASSED, VERIFIED, NO_TRAFFIC, NOT_CHECKED = TrafficVerdict
TX, RX = Direction
SHAPED, LEAKING, IDLE = {"classes": 100, "uplink": 100}, {"uplink": 100}, {"device": 0}


def after(*intervals, is_limited=True, can_count=True, cni_limit=0):
    """Feed intervals of 4 s, in frames of 1,514 bytes. The programs count only while the pod is a suspect."""
    track = Track(direction=TX, devices=(7,), is_limited=is_limited, totals=STILL)
    for step, interval in enumerate(intervals):
        frames = {"device": 100, "classes": 0, "drops": 0, "backlog": 0, "uplink": 0, "nic": 0} | interval
        size = {name: 1514 * number for name, number in frames.items()}
        moved = (size["device"], frames["device"], size["classes"], frames["drops"], size["backlog"])
        track.advance(Totals(*map(sum, zip(track.totals, moved, strict=True))))
        counts = Counts(0, 0, size["uplink"], frames["uplink"], size["nic"], frames["nic"], 0, 0)
        counts = counts if track.check.doubts and can_count else None
        track.judge(counts, 4 * step, skipped_bytes=0, can_count=can_count, cni_limit_bytes=1514 * cni_limit)
    return track


CASES = {
    "shaped": ([SHAPED], {}, VERIFIED),
    "a trickle": ([{"device": 1, "classes": 1}] * 10, {}, NO_TRAFFIC),
    "a long trickle": ([{"device": 1, "classes": 1}] * 11, {}, VERIFIED),
    "a dropped flood": ([LEAKING | {"classes": 5, "drops": 95}] * 4, {}, VERIFIED),
    "a growing queue": ([LEAKING | {"classes": 5, "backlog": 95}] * 4, {}, VERIFIED),
    "local": ([{}] * 5, {}, NO_TRAFFIC),
    "local and shaped": ([{"classes": 20, "uplink": 20}] * 3, {}, VERIFIED),
    "one bad window": ([SHAPED, LEAKING, LEAKING, SHAPED, LEAKING], {}, VERIFIED),
    "bypassed, then silent": ([SHAPED, *[LEAKING] * 3, IDLE, IDLE], {}, BYPASSED),
    "a quarter bypassed": ([LEAKING | {"classes": 75}] * 3, {}, BYPASSED),
    "repaired": ([*[LEAKING] * 3, SHAPED, SHAPED], {}, VERIFIED),
    "a recreated class": ([SHAPED, LEAKING, LEAKING | {"classes": -100}, LEAKING], {}, VERIFIED),
    "another NIC": ([{"nic": 100}] * 3, {}, BYPASSED),
    "another NIC, no limit": ([{"nic": 100}] * 5, {"is_limited": False}, NO_TRAFFIC),
    "no programs": ([SHAPED, LEAKING, LEAKING], {"can_count": False}, NOT_CHECKED),
    "a CNI's drops": ([LEAKING | {"classes": 20}] * 3, {"cni_limit": 20}, VERIFIED),
    "nearly all bypassed behind a CNI's limiter": (
        [LEAKING | {"classes": 1}] * 30,
        {"cni_limit": 20},
        BYPASSED,
    ),
    "bypassed behind a CNI's limiter": ([LEAKING] * 3, {"cni_limit": 20}, BYPASSED),
}


@pytest.mark.parametrize(("intervals", "options", "verdict"), CASES.values(), ids=CASES)
def test_verdicts(intervals, options, verdict):
    assert after(*intervals, **options).check.reported is verdict


def test_a_pod_needs_the_programs_only_until_its_counters_agree():
    assert not after(SHAPED, SHAPED).check.doubts
    assert after({}, SHAPED, IDLE, IDLE, IDLE).check.doubts
    assert not after({}, *[SHAPED] * CLEARING_WINDOWS).check.doubts


def test_a_bypass_that_recurs_stays_reported_until_it_has_ended_for_five_minutes():
    cycle = [LEAKING] * 3 + [SHAPED] * 57  # four minutes
    intervals = cycle * 5 + [SHAPED] * 20
    shown = [report.of_track(after(*intervals[:end]), {}, "").verdict for end in range(len(intervals) + 1)]
    assert set(shown[len(cycle) + 3 : 5 * len(cycle)]) == {BYPASSED}
    assert shown[len(cycle)] is shown[-1] is VERIFIED


@pytest.mark.parametrize(
    ("code", "raised_s", "by"),
    [("direct-packets", 3, ("tc",)), ("direct-packets", 5, ()), ("not-enforced", 3, ())],
)
def test_a_later_verdict_outweighs_direct_packets_but_no_unapplied_change(code, raised_s, by):
    backend = replace(TC, findings=(error(code, "up0", ""),), raised_s={(code, "up0"): raised_s})
    evidence = {(PODS[0].uid, TX): report.of_track(after(SHAPED, SHAPED, IDLE), {}, "")}
    enforcement = Enforcement(view(backends={"tc": backend}, evidence=evidence))
    assert (enforcement.limit(PODS[0], TX).by, enforcement.levels(TX).by) == (by, ())


def test_two_hundred_bypassed_pods_are_one_short_warning_that_names_the_setting():
    pods = [replace(PODS[0], uid=str(number), name=f"web-{number}") for number in range(200)]
    pods = tuple(replace(pod, findings=(warning("limit-escaped", pod.subject, ""),)) for pod in pods)
    tracks = {pod.uid: [after(*[LEAKING] * 3)] for pod in pods}
    (finding,) = report.findings(tracks, pods, Choice(names=("tc",), setting="netQOSPolicy"), "")
    assert (finding.subject, "197 more" in finding.message, "netQOSPolicy" in finding.hint) == (
        "200 pods",
        True,
        True,
    )
    evidence = {(pod.uid, TX): Evidence(BYPASSED) for pod in pods}
    snapshot = view(composition=composition(DESIRED, pods), evidence=evidence)
    assert count_verdicts(snapshot)["bypassed"] == 200
    assert not any(pod.findings for pod in Findings(snapshot).pods)


def test_a_bypass_of_the_backend_that_auto_chose_names_the_one_to_set():
    tracks = {PODS[0].uid: [after(*[LEAKING] * 3)]}
    (finding,) = report.findings(
        tracks, PODS, Choice(names=("tc",), reason="tc, because nothing needs ebpf"), ""
    )
    assert "`backends: [ebpf]`" in finding.hint


@pytest.mark.parametrize("verdict", TrafficVerdict)
def test_only_a_bypass_clears_a_limit_unless_the_kernel_could_hide_one(verdict):
    pod = PODS[2]
    snapshot = view(backends={"tc": TC}, evidence={(pod.uid, RX): Evidence(verdict)})
    assert bool(Enforcement(snapshot).limit(pod, RX).by) is (verdict is not BYPASSED)
    blind = replace(TC, findings=(warning("ebpf-ingress-may-bypass", "up0", ""),))
    assert bool(Enforcement(replace(snapshot, backends={"tc": blind})).limit(pod, RX).by) is (
        verdict is VERIFIED
    )


def test_origins():
    devices = {
        1: ({"flags": IFF_LOOPBACK}, None),
        2: ({"master": 3}, Origin.UPLINK),
        3: ({"kind": "bond", "mac": "a", "slave_kind": "openvswitch"}, Origin.UPLINK),
        4: ({"kind": "vlan", "lower": 3}, Origin.UPLINK),
        5: ({"kind": "geneve"}, Origin.UPLINK),
        6: ({"kind": "openvswitch", "mac": "a"}, Origin.UPLINK),
        7: ({"kind": "openvswitch", "mac": "b"}, None),
        8: ({}, Origin.OTHER_NIC),
        9: ({"kind": "vxlan", "lower": 8}, Origin.OTHER_NIC),
        10: ({"kind": "bridge"}, Origin.POD),
        11: ({"kind": "veth", "master": 10, "peer_namespace": 1}, Origin.POD),
        12: ({"kind": "veth", "peer_namespace": 2}, None),
        13: ({"kind": "tun", "mac": "c"}, None),
        14: ({"kind": "ifb"}, Origin.IFB),
    }
    links = {
        index: Link(index=index, name=f"d{index}", mtu=1500, **fields)
        for index, (fields, _) in devices.items()
    }
    reading = DeviceReading(at_s=0, traffic={}, links=links, uplinks=frozenset({3}), devices={"pod": (11,)})
    assert origins(reading) == {index: origin for index, (_, origin) in devices.items() if origin}
