"""Status reports an item as enforced only if it is."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.model.health import Finding, error, info, warning
from netqos.model.levels import Direction
from netqos.status.enforcement import Enforcement, Verdict
from netqos.status.view import AgentView
from netqos.testing import states
from tests.unit.status.sample import DESIRED, FILES, PODS, TC, TERWAY, composition, tx_only, view

WEB, DB, CRUNCH, HOSTILE = PODS
TX, RX = Direction.TX, Direction.RX
BY_TC = Verdict(by=("tc",))
WITHOUT_IFB = replace(TC.capabilities, apart=frozenset())  # type: ignore[type-var]  # the sample has capabilities


def with_tc(*findings: Finding, state: str = "ok") -> AgentView:
    return view(backends={"tc": replace(TC, state=state, findings=findings), "files": FILES})


def with_desired(**changes: object) -> AgentView:
    return view(composition=composition(replace(DESIRED, **changes), PODS))  # type: ignore[arg-type]


def test_a_working_backend_enforces_levels_and_limits() -> None:
    enforcement = Enforcement(with_tc())
    assert enforcement.levels(TX) == enforcement.level(WEB, TX) == enforcement.limit(WEB, TX) == BY_TC
    assert enforcement.levels(RX) == enforcement.level(WEB, RX) == enforcement.limit(CRUNCH, RX) == BY_TC
    assert enforcement.limit(DB, TX) == Verdict()


def test_a_backend_enforces_only_the_directions_it_shapes() -> None:
    snapshot = tx_only()
    enforcement = Enforcement(replace(snapshot, backends={"tc": snapshot.backends["tc"]}))
    assert enforcement.levels(TX) == enforcement.level(WEB, TX) == BY_TC
    assert (
        enforcement.levels(RX)
        == enforcement.limit(CRUNCH, RX)
        == Verdict(obstacle="tc does not shape ingress")
    )


@pytest.mark.parametrize("state", ["failing", "unavailable", "backing-off"])
def test_a_backend_that_does_not_work_enforces_nothing(state: str) -> None:
    enforcement = Enforcement(with_tc(state=state))
    assert enforcement.levels(TX) == enforcement.limit(WEB, TX) == Verdict(obstacle=f"tc is {state}")


def test_the_obstacle_names_the_cause_of_the_backend_state() -> None:
    """Unrelated errors of the same backend are left out."""
    backoff = error(
        "repair-backoff", "table inet netqos", "another process keeps changing it; next repair in 9 s"
    )
    refused = error("not-applied", "table inet netqos", "EPERM: no")
    device_error = error("foreign-root-qdisc", "up0", "not enforced: the root qdisc is cake")
    for state, finding in (("backing-off", backoff), ("failing", refused)):
        enforcement = Enforcement(with_tc(device_error, backoff, refused, state=state))
        reason = Verdict(obstacle=f"tc is {state}: {finding.subject}: {finding.message}")
        assert enforcement.levels(TX) == enforcement.level(WEB, TX) == enforcement.limit(WEB, TX) == reason


def test_a_foreign_root_qdisc_on_the_only_uplink_means_not_enforced() -> None:
    enforcement = Enforcement(
        with_tc(error("foreign-root-qdisc", "up0", "not enforced: the root qdisc is cake"))
    )
    obstacle = Verdict(obstacle="tc: up0: not enforced: the root qdisc is cake")
    assert enforcement.levels(TX) == enforcement.limit(WEB, TX) == enforcement.level(WEB, TX) == obstacle


def test_a_direction_shaped_on_a_separate_device_ignores_uplink_errors() -> None:
    finding = error("foreign-root-qdisc", "up0", "not enforced: the root qdisc is cake")
    assert Enforcement(with_tc(finding)).levels(RX) == BY_TC
    snapshot = view(backends={"tc": replace(TC, findings=(finding,), capabilities=WITHOUT_IFB)})
    assert Enforcement(snapshot).levels(RX) == Verdict(
        obstacle="tc: up0: not enforced: the root qdisc is cake"
    )


def test_an_error_about_a_direction_blocks_all_its_devices() -> None:
    desired = replace(DESIRED, uplinks=(*DESIRED.uplinks, states.uplink("up1", index=3)))
    snapshot = replace(
        with_tc(error("not-enforced-ingress", "rx", "the IFB is foreign")),
        composition=composition(desired, PODS),
    )
    enforcement = Enforcement(snapshot)
    obstacle = Verdict(obstacle="tc: rx: the IFB is foreign")
    assert enforcement.levels(RX) == enforcement.limit(CRUNCH, RX) == obstacle
    assert enforcement.levels(TX) == enforcement.limit(CRUNCH, TX) == BY_TC


def test_one_of_two_uplinks_still_enforces() -> None:
    desired = replace(DESIRED, uplinks=(*DESIRED.uplinks, states.uplink("up1", index=3)))
    snapshot = replace(
        with_tc(error("foreign-root-qdisc", "up0", "taken")), composition=composition(desired, PODS)
    )
    assert Enforcement(snapshot).levels(TX) == BY_TC


def test_an_unapplied_change_on_one_of_two_uplinks_is_not_enforced() -> None:
    desired = replace(DESIRED, uplinks=(*DESIRED.uplinks, states.uplink("up1", index=3)))
    snapshot = replace(
        with_tc(error("not-enforced", "up1", "failed")), composition=composition(desired, PODS)
    )
    assert Enforcement(snapshot).levels(TX) == Verdict(obstacle="tc: up1: failed")
    assert Enforcement(snapshot).levels(RX) == BY_TC


def test_a_limit_is_not_enforced_without_an_uplink() -> None:
    assert Enforcement(with_desired(uplinks=())).limit(WEB, TX).by == ()


def test_a_device_warning_does_not_block_enforcement() -> None:
    assert Enforcement(with_tc(warning("taken-over-root", "up0", "as configured"))).levels(TX) == BY_TC


@pytest.mark.parametrize(
    ("code", "level", "limit", "rules"),
    [
        ("not-enforced-rules", True, True, False),
        ("not-enforced-limit", True, False, True),
        ("not-enforced-rules-egress", True, True, False),
        ("not-enforced-rules-ingress", True, True, True),
        ("limit-not-enforced-egress", False, False, False),
        ("not-enforced-ingress", True, True, True),
        ("not-enforced-cgroup", False, False, False),
        ("not-enforced", False, False, False),
        ("pending", False, False, False),
        ("minimum-scaled", True, True, True),
    ],
)
def test_a_finding_code_denies_only_its_scope(code: str, level: bool, limit: bool, rules: bool) -> None:
    capabilities = replace(TC.capabilities, rules=True)  # type: ignore[type-var]
    finding = info(code, "pod batch/crunch", "no; its egress limit is another matter")
    snapshot = view(backends={"tc": replace(TC, capabilities=capabilities, findings=(finding,))})
    enforcement = Enforcement(snapshot)
    outcome = [
        bool(verdict.by)
        for verdict in (
            enforcement.level(CRUNCH, TX),
            enforcement.limit(CRUNCH, TX),
            enforcement.rules(CRUNCH, TX),
        )
    ]
    assert outcome == [level, limit, rules]
    assert enforcement.limit(WEB, TX) == BY_TC
    assert enforcement.findings.about(CRUNCH) == (*CRUNCH.findings, finding)


def test_a_node_wide_finding_is_listed_for_every_pod_but_denies_nothing() -> None:
    finding = error(
        "class-set-by-others", "rule 7 of chain x in table ip shaper", "gives packets the class 4e51:10f"
    )
    pod_finding = warning("not-enforced-egress", "pod web", "not enforced: its egress; no")
    enforcement = Enforcement(with_tc(finding, pod_finding))
    assert enforcement.findings.about(WEB) == (pod_finding, finding)
    assert enforcement.findings.about(CRUNCH) == (*CRUNCH.findings, finding)
    assert enforcement.levels(TX) == enforcement.level(CRUNCH, TX) == BY_TC


def test_findings_with_a_workload_subject_are_matched() -> None:
    finding = warning("not-enforced-cgroup", "workload web", "no")
    assert Enforcement(with_tc(finding)).limit(WEB, TX) == Verdict(obstacle="tc: no")


def test_a_cgroup_identifies_only_a_pod_on_the_host_network():
    enforcement, pod = Enforcement(with_tc()), replace(WEB, addresses=(), cgroup="/kubepods/web")
    assert enforcement.limit(pod, TX).by == enforcement.level(pod, RX).by == ()
    assert enforcement.limit(replace(pod, host_network=True), TX) == BY_TC


def test_a_workload_whose_unit_is_not_found_is_not_called_a_pod() -> None:
    workload = replace(HOSTILE, uid="workload:backup", namespace="", host_network=True)
    assert "no running unit" in Enforcement(with_tc()).level(workload, TX).obstacle


def test_a_pod_without_address_or_cgroup_is_not_enforced() -> None:
    obstacle = Verdict(obstacle="the pod has no IP address or cgroup yet")
    enforcement = Enforcement(with_tc())
    assert enforcement.level(HOSTILE, TX) == enforcement.limit(HOSTILE, RX) == obstacle


@pytest.mark.parametrize(
    ("snapshot", "obstacle"),
    [
        (view(composition=None), "the desired state is not known yet: a source has not synced"),
        (with_desired(enabled=False), "network QoS is off"),
        (with_desired(uplinks=()), "no uplink is known"),
        (
            with_desired(directions=replace(DESIRED.directions, tx=states.direction(None))),
            "the total bandwidth is unknown",
        ),
        (view(backends={}), "no backend is in use"),
        (view(backends={"files": FILES}), "no backend is in use"),
        (view(backends={"tc": replace(TC, state="off")}), "no backend is in use"),
        (
            view(backends={"terway": TERWAY}),
            "terway is unavailable: backend terway: this node has no net_cls",
        ),
    ],
)
def test_unenforced_levels_have_a_reason(snapshot: AgentView, obstacle: str) -> None:
    assert Enforcement(snapshot).levels(TX) == Verdict(obstacle=obstacle)


def test_limits_are_enforced_with_network_qos_off() -> None:
    off = replace(DESIRED, enabled=False)
    assert Enforcement(view(composition=composition(off, PODS))).limit(WEB, TX) == BY_TC


def test_a_direction_without_guarantees_still_enforces_limits() -> None:
    enforcement = Enforcement(with_tc(warning("not-enforced-guarantees", "tx", "no fq")))
    assert enforcement.levels(TX) == enforcement.level(WEB, TX) == Verdict(obstacle="tc: no fq")
    assert enforcement.limit(WEB, TX) == enforcement.levels(RX) == BY_TC


def test_a_tunnel_that_hides_levels_denies_only_the_egress_level_of_lower_levels() -> None:
    finding = warning("tunnel-hides-levels", "tun0", "counts as the host's")
    enforcement = Enforcement(with_tc(finding))
    assert enforcement.level(CRUNCH, TX) == Verdict(obstacle="tc: counts as the host's")
    assert (
        enforcement.level(WEB, TX) == enforcement.level(CRUNCH, RX) == enforcement.limit(CRUNCH, TX) == BY_TC
    )
    assert finding in enforcement.findings.about(CRUNCH)


@pytest.mark.parametrize("code", ["within-node-pods-only", "within-node-ignored"])
def test_a_pod_shows_the_findings_that_narrow_limits_within_the_node(code: str) -> None:
    finding = info(code, "backend tc", "traffic with the host is not limited")
    assert finding in Enforcement(with_tc(finding)).findings.about(CRUNCH)
