"""`compose` as a whole, from inputs to desired state."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.engine.pods.resolve import NO_RULES
from netqos.model.composed import LastGood, LevelClaim
from netqos.model.desired import Band, DesiredDirection, DesiredPod, DesiredState, DesiredUplink
from netqos.model.health import Severity, warning
from netqos.model.ids import CgroupPath, IfName, PodUid, workload_uid
from netqos.model.inputs import NO_LIMITS, LevelPolicy, NodePolicy, Percent, Toggle, UplinkFacts
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.settings.values import ConfiguredUplink, KubernetesSettings, Settings
from tests.unit.engine.given import (
    FILE_OFF,
    NODE,
    SETTINGS,
    UPLINK,
    G,
    M,
    codes,
    composed,
    level,
    pod,
    policy,
    slo,
    workload,
)

OWN_TX = "koordinator.sh/egress-bandwidth"
DEFAULTS = LevelClaim(enabled=True, guarantee=None, ceiling=None)


def bands(*values: tuple[int, int]) -> PerLevel[Band]:
    return PerLevel(*(Band(guarantee_bps=low * M, ceiling_bps=high * M) for low, high in values))


def test_a_whole_node() -> None:
    requested = policy(l2=level(guarantee=(Percent(10), Percent(20)), ceiling=(Percent(80), None)))
    pods = [
        pod(
            "prod/web",
            {OWN_TX: "10M"},
            uid="b",
            addresses=("10.0.0.2",),
            cgroup=CgroupPath("/pods/b"),
            cgroup_id=7,
        ),
        workload(direct_level=Level.L0, addresses=("10.0.0.1",)),
        pod(
            "batch/a",
            uid="a",
            labels={"koordinator.sh/qosClass": "BE"},
            host_network=True,
            addresses=("192.0.2.1",),
        ),
    ]
    node = replace(NODE, critical_cgroups=((CgroupPath("/sshd"), 3), (CgroupPath("/kubelet"), 4)))
    result = composed(pods, settings=replace(SETTINGS, policy=requested), node=node)
    assert result.desired == DesiredState(
        enabled=True,
        complete=True,
        uplinks=(
            DesiredUplink(
                name=IfName("up0"), index=2, mtu=1500, total_bps=PerDirection(tx=1000 * M, rx=600 * M)
            ),
        ),
        directions=PerDirection(
            tx=DesiredDirection(total_bps=1000 * M, levels=bands((600, 1000), (300, 1000), (100, 800))),
            rx=DesiredDirection(total_bps=600 * M, levels=bands((300, 600), (180, 600), (120, 600))),
        ),
        pods=(
            DesiredPod(
                uid=PodUid("a"),
                name="batch/a",
                level=Level.L2,
                limits_bps=NO_LIMITS,
                rules=NO_RULES,
                host_network=True,
            ),
            DesiredPod(
                uid=PodUid("b"),
                name="prod/web",
                level=Level.L1,
                limits_bps=PerDirection(tx=10 * M, rx=None),
                rules=NO_RULES,
                addresses=("10.0.0.2",),
                cgroup=CgroupPath("/pods/b"),
                cgroup_id=7,
            ),
            DesiredPod(
                uid=workload_uid("web"),
                name="web",
                level=Level.L0,
                limits_bps=NO_LIMITS,
                rules=NO_RULES,
                addresses=("10.0.0.1",),
            ),
        ),
        critical_cgroups=((CgroupPath("/kubelet"), 4), (CgroupPath("/sshd"), 3)),
    )
    assert result.total_sources == PerDirection(tx="file", rx="file")
    assert result.findings == ()
    assert [view.full_name for view in result.pods] == ["batch/a", "prod/web", "web"]


def test_missing_uplinks_differ_from_no_uplinks() -> None:
    gone = [UplinkFacts(name=IfName(name), present=False, is_up=False) for name in ("up9", "up3")]
    there = composed([], node=replace(NODE, uplinks=(*NODE.uplinks, *gone))).desired
    assert ([uplink.name for uplink in there.uplinks], there.missing_uplinks) == (["up0"], ("up3", "up9"))
    away = composed([], node=replace(NODE, uplinks=tuple(gone))).desired
    assert (away.uplinks, away.missing_uplinks) == ((), ("up3", "up9"))
    unnamed = composed([], node=replace(NODE, uplinks=())).desired
    assert (unnamed.uplinks, unnamed.missing_uplinks) == ((), ())


def test_network_qos_off_keeps_limits_and_total_but_no_levels() -> None:
    result = composed([pod("prod/web", {OWN_TX: "10M"})], settings=replace(SETTINGS, policy=FILE_OFF))
    assert not result.desired.enabled
    assert result.desired.directions == PerDirection(
        tx=DesiredDirection(total_bps=1000 * M, levels=None),
        rx=DesiredDirection(total_bps=600 * M, levels=None),
    )
    assert result.desired.pods[0].is_limited
    assert not result.desired.is_idle
    assert composed([pod()], settings=replace(SETTINGS, policy=FILE_OFF)).desired.is_idle


NO_SPEED = replace(NODE, uplinks=(replace(UPLINK, speed_bps=None),))


def test_an_unknown_total_is_not_reported_before_the_sources_have_answered() -> None:
    settings = replace(SETTINGS, bandwidth=PerDirection(tx=None, rx=None))
    assert composed(settings=settings, node=NO_SPEED, complete=False).findings == ()


def test_an_unknown_total_disables_levels_and_is_reported() -> None:
    settings = replace(SETTINGS, bandwidth=PerDirection(tx=1000 * M, rx=None))
    result = composed(settings=settings, node=NO_SPEED)
    assert result.desired.enabled
    assert result.desired.directions.tx.levels is not None
    assert result.desired.directions.rx == DesiredDirection(total_bps=None, levels=None)
    assert result.total_sources == PerDirection(tx="file", rx="unknown")
    (finding,) = result.findings
    assert (finding.code, finding.severity) == ("total-unknown", Severity.ERROR)
    amounts = "node.bandwidth: {tx: 1G, rx: 10G} with this node's values"
    assert finding.hint == f"set {amounts}, or use an uplink whose speed can be read"


@pytest.mark.parametrize(
    ("auto", "own", "example"),
    [
        (PerDirection(tx=True, rx=True), PerDirection(tx=False, rx=False), "{tx: auto 10G, rx: auto 600M}"),
        (PerDirection(tx=False, rx=False), PerDirection(tx=True, rx=False), "{tx: 10G, rx: 600M}"),
    ],
)
def test_auto_without_a_start_value_leaves_the_total_unknown(
    auto: PerDirection[bool], own: PerDirection[bool], example: str
) -> None:
    uplinks = (ConfiguredUplink(name=UPLINK.name, follows=own),)
    settings = replace(SETTINGS, bandwidth=PerDirection(tx=None, rx=600 * M), follows=auto, uplinks=uplinks)
    (finding,) = composed(settings=settings, node=NO_SPEED).findings
    assert finding.code == "total-unknown"
    assert "tx total" in finding.message
    assert "auto 10G" in finding.message
    assert finding.hint.startswith(f"set node.bandwidth: {example} with this node's values")


def test_with_kubernetes_the_hint_for_an_unknown_total_names_measure_and_then_each_source() -> None:
    settings = replace(SETTINGS, bandwidth=NO_LIMITS, kubernetes=KubernetesSettings(enable=Toggle.ON))
    hints = [finding.hint for finding in composed(settings=settings, node=NO_SPEED).findings]
    other = "set the annotation node.koordinator.sh/network-bandwidth, "
    other += "or systemStrategy.totalNetworkBandwidth of the NodeSLO, "
    other += "or an entry of node.pools that matches this Node's labels, "
    other += "or node.bandwidth: {tx: 10G, rx: 10G} with this"
    assert [hint.startswith("run `kubectl netqos measure") for hint in hints] == [True, True]
    assert other in hints[0]


def test_an_unknown_total_is_no_problem_while_network_qos_is_off() -> None:
    result = composed(settings=Settings(policy=FILE_OFF), node=NO_SPEED)
    assert result.findings == ()


@pytest.mark.parametrize(
    ("requested", "enabled"),
    [
        pytest.param(None, False, id="no NodeSLO"),
        pytest.param(slo(), False, id="an empty one"),
        pytest.param(slo(l1=level(guarantee=Percent(40), enabled=None)), False, id="a class without enable"),
        pytest.param(slo(l1=level(guarantee=Percent(40))), True, id="a class that is on"),
    ],
)
def test_a_nodeslo_switches_network_qos(requested: NodePolicy | None, enabled: bool) -> None:
    result = composed(settings=replace(SETTINGS, policy=FILE_OFF), slo=requested)
    assert result.desired.enabled is enabled


def test_a_disabled_class_has_the_default_guarantee_and_keeps_its_pods() -> None:
    be = pod("batch/a", labels={"koordinator.sh/qosClass": "BE"})
    result = composed(
        [be], settings=replace(SETTINGS, policy=FILE_OFF), slo=slo(l1=level(guarantee=Percent(40)))
    )
    levels = result.desired.directions.tx.levels
    assert levels == PerLevel(
        Band(guarantee_bps=300 * M, ceiling_bps=1000 * M),
        Band(guarantee_bps=400 * M, ceiling_bps=1000 * M),
        Band(guarantee_bps=300 * M, ceiling_bps=1000 * M),
    )
    assert result.desired.pods[0].level is Level.L2


def test_the_file_applies_after_the_nodeslo_is_removed() -> None:
    requested = slo(l1=level(guarantee=Percent(40)), total=PerDirection(tx=5 * G, rx=4 * G))
    with_slo = composed(slo=requested)
    assert with_slo.desired.directions.tx.total_bps == 5 * G
    assert with_slo.last_good.policy == requested
    without = composed(last_good=with_slo.last_good)
    assert without.desired == composed().desired
    assert without.last_good.policy is None


def test_an_oversized_guarantee_is_adjusted_regardless_of_earlier_values() -> None:
    before = composed(settings=replace(SETTINGS, policy=policy(l1=level(guarantee=(200 * M, 100 * M)))))
    wrong = policy(l1=level(guarantee=(250 * M, 599 * M)))
    after = composed(settings=replace(SETTINGS, policy=wrong), last_good=before.last_good)
    tx, rx = after.desired.directions.tx.levels, after.desired.directions.rx.levels
    assert tx is not None
    assert rx is not None
    assert (tx.l1.guarantee_bps, rx.l1.guarantee_bps) == (250 * M, 588 * M)
    assert [finding.subject for finding in after.findings] == ["policy L1 rx"]


def test_an_unparsable_class_keeps_its_applied_bands() -> None:
    before = composed(slo=slo(l1=level(guarantee=200 * M), enabled=True))
    broken = slo(enabled=True, invalid=frozenset({Level.L1}))
    after = composed(settings=replace(SETTINGS, policy=FILE_OFF), slo=broken, last_good=before.last_good)
    assert after.desired.enabled
    assert after.desired.directions.tx.levels is not None
    assert after.desired.directions.tx.levels.l1.guarantee_bps == 200 * M


def test_an_unparsable_class_keeps_its_percentage_of_a_lowered_total() -> None:
    file = replace(SETTINGS, policy=FILE_OFF)
    requested = slo(l1=level(guarantee=Percent(60)), enabled=True, total=PerDirection(tx=900 * M, rx=500 * M))
    before = composed(settings=file, slo=requested)
    lowered = PerDirection(tx=300 * M, rx=100 * M)
    broken = slo(l1=LevelPolicy(), enabled=True, invalid=frozenset({Level.L1}), total=lowered)
    after = composed(settings=file, slo=broken, last_good=before.last_good)
    tx, rx = after.desired.directions.tx, after.desired.directions.rx
    assert (tx.total_bps, rx.total_bps) == (300 * M, 100 * M)
    assert tx.levels is not None
    assert rx.levels is not None
    assert (tx.levels.l1.guarantee_bps, rx.levels.l1.guarantee_bps) == (180 * M, 60 * M)


def test_last_good_bands_are_kept_while_network_qos_is_off() -> None:
    on = composed()
    off = composed(settings=replace(SETTINGS, policy=FILE_OFF), last_good=on.last_good)
    assert off.last_good.claims == on.last_good.claims


def test_an_invalid_pod_does_not_affect_the_others() -> None:
    bad = {OWN_TX: "\x00", "koordinator.sh/qos-config": "[" * 10_000, "koordinator.sh/net-qos-class": "l9"}
    good = [pod(f"prod/{name}", {OWN_TX: "10M"}, addresses=(f"10.0.0.{ord(name)}",)) for name in "bc"]
    alone = composed(good)
    together = composed([pod("prod/a", bad, addresses=("10.0.0.1",)), *good])
    assert together.desired.pods[1:] == alone.desired.pods
    assert together.desired.pods[0].level is Level.L1
    assert set(codes(together.pods[0].findings)) == {"invalid-level", "invalid-limit", "invalid-rules"}


def test_a_recreated_pod_with_the_same_name_is_a_new_pod() -> None:
    old, new = pod("prod/web-0", {OWN_TX: "10M"}, uid="A"), pod("prod/web-0", {OWN_TX: "abc"}, uid="B")
    before = composed([old])
    both = composed([old, new], last_good=before.last_good)
    assert [(desired_pod.uid, desired_pod.limits_bps.tx) for desired_pod in both.desired.pods] == [
        ("A", 10 * M),
        ("B", None),
    ]
    after = composed([new], last_good=both.last_good)
    assert after.desired.pods[0].limits_bps.tx is None
    assert PodUid("A") not in after.last_good.limits


def test_of_two_pods_with_one_uid_one_stays() -> None:
    result = composed([pod("prod/b", uid="A"), pod("prod/a", uid="A")])
    assert [desired_pod.name for desired_pod in result.desired.pods] == ["prod/a"]
    assert [(finding.code, finding.subject) for finding in result.findings] == [
        ("duplicate-uid", "pod prod/b")
    ]


def test_last_good_values_are_kept_until_all_sources_deliver() -> None:
    before = composed([pod("prod/a", {OWN_TX: "10M"}), pod("prod/b", {OWN_TX: "20M"})])
    first = composed([pod("prod/a", {OWN_TX: "abc"})], last_good=before.last_good, complete=False)
    assert not first.desired.complete
    assert first.last_good.limits == before.last_good.limits
    complete = composed([pod("prod/a", {OWN_TX: "abc"})], last_good=first.last_good)
    assert set(complete.last_good.limits) == {"uid-of-prod/a"}


def test_findings_of_a_pods_source_are_kept() -> None:
    pending = warning("cgroup-missing", "pod prod/web", "not there yet")
    assert composed([pod(findings=(pending,))]).pods[0].findings == (pending,)


def test_a_second_pass_over_the_same_inputs_changes_nothing() -> None:
    pods = [pod("prod/a", {OWN_TX: "10M"}), pod("prod/b", {OWN_TX: "abc"}), workload()]
    requested = slo(l1=LevelPolicy(enabled=True), invalid=frozenset({Level.L2}))
    first = composed(pods, slo=requested)
    assert composed(pods, slo=requested, last_good=first.last_good) == first


def test_only_accepted_values_become_last_good() -> None:
    result = composed([pod("prod/a", {OWN_TX: "10M"}), pod("prod/b"), workload()])
    assert result.last_good == LastGood(
        limits={PodUid("uid-of-prod/a"): PerDirection(tx=(10 * M, f"annotation {OWN_TX}"), rx=None)},
        claims=dict.fromkeys(Direction, PerLevel(DEFAULTS, DEFAULTS, DEFAULTS)),
        totals=PerDirection(tx=(1000 * M, "file"), rx=(600 * M, "file")),
        speeds={UPLINK.name: 10_000 * M},
    )
