"""Whether the services were protected: one answer, in `status`, `explain`, `doctor` and the Lease."""

import json
from dataclasses import replace

import pytest

from netqos.cli.client import StatusClient
from netqos.cli.doctor import daemon, network
from netqos.engine import sustained
from netqos.engine.capacity.plateau import Plateau
from netqos.engine.usage import crowding, enforced_link, steady_rate
from netqos.engine.usage.enforced_link import Carried
from netqos.engine.usage.full_time import FullTime
from netqos.engine.usage.observation import LinkUse, Observation
from netqos.engine.usage.record import Interval, Link, Use
from netqos.engine.usage.short_intervals import Estimate, Sample, with_sample
from netqos.engine.usage.steady_rate import SteadyRate
from netqos.engine.windows.coverage import MEMORY_S
from netqos.koordinator.load import decode_load, encode_load
from netqos.model.evidence import Evidence, TrafficVerdict
from netqos.model.health import info, warning
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.mode import Mode
from netqos.model.windows import State, Treatment, WindowReport
from netqos.runtime.monitors import allowances, guarantees
from netqos.status.findings.capacity import plateau_finding
from netqos.telemetry.load_meter import LoadMeter
from tests.compat.clients import netqosctl
from tests.unit.cli.busy_node import LABEL, node_with, without_total
from tests.unit.cli.daemon import running
from tests.unit.engine.given import M, pod
from tests.unit.status import sample

RX = Direction.RX
QUIET = (FullTime(seconds=300),)
WEB = pod("shop/web", labels={LABEL: "LS"})
COPY = pod("jobs/copy").uid
NOT_REACHED = plateau_finding(
    RX, Plateau(rate_bps=600 * M, is_at_baseline=False, seen_s=0), total_bps=1000 * M
)
CROWDED = crowding._finding(RX, ["jobs"], is_kubernetes=True, is_doubtful=False)
BYPASS = warning("shaping-bypassed", "pod jobs/copy", "it bypasses shaping", hint="set podNamespaces")


def quiet(job_label="BE", web=WEB):
    """Return an enforcing node of 1G with a service and a job, on which netqos holds no pod."""
    view = node_with(web, job_label=job_label)
    usage = replace(view.usage, waits={})
    return replace(
        view, usage=usage, findings=(), evidence={}, enforced_minutes=dict.fromkeys(Direction, QUIET)
    )


def filled(view, rates=None, host=0):
    """Fill the ingress for a minute. `rates` are in Mbit/s by pod name."""
    desired = view.composition.desired
    rates = {"jobs/copy": 900, "shop/web": 100} if rates is None else rates
    uses = {pod.uid: Use(pod.level, rates.get(pod.name, 0) * M) for pod in desired.pods}
    carried = Carried(60, {desired.uplinks[0].index: 60 * 125 * M}, uses, l0_bps=host * M)
    minutes = (enforced_link.judge(desired, RX, carried), FullTime(seconds=240))
    return replace(view, enforced_minutes={Direction.TX: QUIET, RX: minutes})


def left_l2():
    """Return a node whose job has filled the ingress in L2 for two minutes, and then in L1 for one."""
    in_l2, _quiet = filled(quiet()).enforced_minutes[RX]
    view = filled(quiet("LS"))
    in_l1, _quiet = view.enforced_minutes[RX]
    return replace(view, enforced_minutes={Direction.TX: QUIET, RX: (in_l2, in_l2, in_l1)})


def observing(view, samples=()):
    estimate = Estimate(seconds=1)
    for taken in samples:
        estimate = with_sample(estimate, taken, 1, {})
    links = PerDirection(**{way.value: LinkUse(minutes=view.enforced_minutes[way]) for way in Direction})
    return replace(
        view,
        mode=Mode.OBSERVE,
        observation=Observation(observed_s=300, links=links),
        short_intervals={Direction.TX: Estimate(seconds=1), RX: estimate},
    )


def steady(view, rate=600):
    return replace(view, steady_rates=sample.NOT_STEADY | {RX: SteadyRate(bps=rate * M)})


def just_started(view, seconds, idle_s=0):
    """Return a node whose ingress has carried 600M since it got its total, or since an idle time after that."""
    state = SteadyRate()
    for rate in [0] * idle_s + [600] * seconds:
        interval = sustained.Interval(1, rate * M)
        state = steady_rate.step(state, interval, is_explained=False, reached_bps=0, baseline_bps=None)
    minutes = {Direction.TX: QUIET, RX: (FullTime(seconds=seconds),)}
    return replace(view, enforced_minutes=minutes, steady_rates=sample.NOT_STEADY | {RX: state})


def with_host_ingress(view, level, *, is_auto=False):
    desired = replace(view.composition.desired, host_ingress=level, has_only_pulls=is_auto)
    return replace(view, composition=replace(view.composition, desired=desired))


def pulled(view, seconds, level=Level.L1):
    """Add a download of the host, in its class, that fills the ingress beside a service and goes on."""
    view = with_host_ingress(view, level, is_auto=level is Level.L1)
    desired = view.composition.desired
    uses = {DOWNLOADS_UID: Use(level, 900 * M), WEB.uid: Use(Level.L1, 100 * M)}
    carried = Carried(seconds, {desired.uplinks[0].index: seconds * 125 * M}, uses)
    minutes = (*view.enforced_minutes[RX], enforced_link.judge(desired, RX, carried))
    usage = replace(view.usage, latest=Interval(end_s=1, uses=PerDirection(tx={}, rx=uses)))
    return replace(view, enforced_minutes={Direction.TX: QUIET, RX: minutes}, usage=usage)


def missing_the_host(treatment):
    return WindowReport(state=State.STANDBY, pods={DOWNLOADS_UID: {treatment: 900 * M * MEMORY_S / 8}})


def with_findings(view, *findings):
    return replace(view, findings=findings)


def with_backend_finding(view, finding):
    return replace(view, backends={"tc": replace(sample.TC, findings=(finding,))})


def bypassed(view):
    return replace(view, evidence={(COPY, RX): Evidence(TrafficVerdict.BYPASSED)}, findings=(BYPASS,))


def bursts(full, empty):
    return [Sample(1, 1)] * full + [Sample(0.1, 0.1)] * empty


CASES = {
    "room, enforcing": (quiet(), "not-full", "below-total", ["had room", "1 s averages"]),
    "room, observing": (observing(quiet(), bursts(0, 99)), "not-full", "below-total", ["samples of 20 ms"]),
    "room, coarse counter": (
        observing(quiet(), [Sample(30, 0)] * 9),
        "not-full",
        "below-total",
        ["1 s averages", "bursts are not measured"],
    ),
    "a corrected total": (steady(quiet(), 990), "not-full", "below-total", ["since its total was lowered"]),
    "bursts": (observing(quiet(), bursts(20, 80)), "no-priority", "observing", ["20%", "in bursts"]),
    "bursts with a steady mean": (
        steady(observing(quiet(), bursts(20, 80))),
        "no-priority",
        "observing",
        ["in bursts"],
    ),
    "the first bursts": (observing(quiet(), bursts(2, 8)), "unknown", "few-samples", ["bursts"]),
    "a job in L2": (filled(quiet()), "priority", "lower-level", ["full 20%", "filled by jobs (L2)"]),
    "a job that has moved to L2": (
        replace(quiet(), enforced_minutes=filled(quiet("LS")).enforced_minutes),
        "priority",
        "lower-level",
        ["since jobs/copy moved to L2"],
    ),
    "observing": (observing(filled(quiet())), "no-priority", "observing", ["jobs (L2)", "mode=enforce"]),
    "observing a job in L1": (
        observing(filled(quiet("LS"))),
        "no-priority",
        "observing",
        ["mode=enforce", "jobs/copy", "policy.batchPods"],
    ),
    "no total": (without_total(quiet()), "no-priority", "no-total", ["kubectl netqos measure worker-1"]),
    "no backend": (replace(filled(quiet()), backends={}), "no-priority", "not-enforced", ["no backend"]),
    "a job that is not shaped": (
        with_backend_finding(filled(quiet()), warning("not-enforced-ingress", "pod jobs/copy", "no IFB")),
        "no-priority",
        "not-enforced",
        ["jobs/copy", "no IFB"],
    ),
    "bypassed": (bypassed(filled(quiet())), "no-priority", "bypassed", ["jobs/copy", "podNamespaces"]),
    "a job in L1": (
        filled(quiet("LS")),
        "no-priority",
        "same-level",
        ["because jobs/copy filled it in their own level", "policy.batchPods", f"{LABEL}=BE"],
    ),
    "a job that has left L2": (left_l2(), "no-priority", "same-level", ["at times, because jobs/copy"]),
    "the host": (filled(quiet(), {}, host=1000), "no-priority", "host-traffic", ["node.hostIngress"]),
    "the host, beyond its pulls": (
        filled(with_host_ingress(quiet(), Level.L1, is_auto=True), {}, host=1000),
        "no-priority",
        "host-traffic",
        ["only image pulls", "l1 or l2"],
    ),
    "an image pull": (pulled(quiet(), 2), "no-priority", "shared-with-host", ["image pulls", "shared L1"]),
    "a pull and a job in L2": (pulled(filled(quiet()), 2), "priority", "lower-level", ["over L2"]),
    "a long pull and a job in L1": (
        pulled(filled(quiet("LS")), 120),
        "no-priority",
        "same-level",
        ["because jobs/copy filled it"],
    ),
    "a pull and a doubt": (
        with_findings(pulled(quiet(), 2), allowances._finding("eth0", "bw_in")),
        "unknown",
        "finding",
        ["allowance-exceeded"],
    ),
    "the host in L2": (
        replace(pulled(quiet(), 60, Level.L2), windows=missing_the_host(Treatment.HOST)),
        "priority",
        "lower-level",
        ["receive windows miss a large download of the host", "node.hostIngress"],
    ),
    "a pull that windows miss": (
        replace(pulled(quiet(), 2), windows=missing_the_host(Treatment.OPTIONS)),
        "no-priority",
        "shared-with-host",
        ["receive windows miss a large download of the host", "SACK"],
    ),
    "crowded earlier": (
        with_findings(quiet(), CROWDED),
        "no-priority",
        "same-level",
        ["pods in L1 keep filling", "policy.batchPods"],
    ),
    "the first seconds": (just_started(quiet(), 3), "unknown", "too-early", ["ask again in ten seconds"]),
    "the first seconds, observing": (observing(just_started(quiet(), 5)), "unknown", "too-early", []),
    "a job's first seconds": (just_started(quiet(), 2, idle_s=20), "unknown", "too-early", []),
    "a job's fifth second": (just_started(quiet(), 5, idle_s=20), "unknown", "too-early", []),
    "one busy second": (just_started(quiet(), 1, idle_s=20), "not-full", "below-total", []),
    "some seconds later": (just_started(quiet(), 6), "unknown", "steady-rate", ["steady at 600M"]),
    "unknown users": (filled(quiet(), {}), "unknown", "users-unknown", ["netqosctl doctor"]),
    "steady, observing": (
        steady(observing(quiet())),
        "unknown",
        "steady-rate",
        ["steady at 600M, below the total of 1G", "may be full", "slow server", "kubectl netqos measure"],
    ),
    "steady, enforcing": (
        with_findings(steady(quiet()), NOT_REACHED),
        "unknown",
        "steady-rate",
        ["steady at 600M, below the total of 1G", "services get no priority", "kubectl netqos measure"],
    ),
    "a total that is almost reached": (
        with_findings(steady(filled(quiet()), 920), NOT_REACHED),
        "unknown",
        "finding",
        ["total-not-reached"],
    ),
    "a provider's limit": (
        with_findings(quiet(), allowances._finding("eth0", "bw_in")),
        "unknown",
        "finding",
        ["allowance-exceeded", "node.baseline"],
    ),
    "a missed guarantee": (
        with_findings(filled(quiet()), guarantees._finding(RX, Level.L1)),
        "unknown",
        "finding",
        ["guarantee-missed"],
    ),
    "terway": (
        with_backend_finding(filled(quiet()), info("terway-not-verified", "backend terway", "unread")),
        "unknown",
        "finding",
        ["terway-not-verified"],
    ),
}


@pytest.mark.parametrize(("view", "state", "reason", "parts"), CASES.values(), ids=CASES)
def test_every_output_gives_the_same_answer(capsys, *, view, state, reason, parts):
    with running(sample.SampleAgent(view)) as socket:
        directions = json.loads(netqosctl(socket, capsys, "status --json")[1])["directions"]
        status = netqosctl(socket, capsys, "status")[1]
        explanation = netqosctl(socket, capsys, "explain shop/web")[1]
        checks = daemon.protection(StatusClient(str(socket)))
    answer = directions["rx"]["protection"]
    assert (answer["state"], answer["reason"]) == (state, reason)
    assert directions["tx"]["protection"]["state"] == "not-full"
    assert [part for part in parts if part not in f"{answer['message']} {answer['hint']}"] == []
    assert f"ingress {answer['message']}" in status.partition(" total 1 Gbit/s")[0]
    assert f"ingress: {answer['message']}." in explanation.partition("this pod")[0]
    assert explanation.startswith("The node's" if state == "not-full" else "The node's ingress:")
    is_fine = state in {"not-full", "priority"} or reason in {"too-early", "shared-with-host"}
    assert ("can wait or get lost" in explanation) != is_fine
    assert is_fine or "No limit or level" not in explanation
    warned = [] if is_fine or reason == "no-total" else [("warn", f"ingress: {answer['message']}")]
    assert [(check.verdict.value, check.text) for check in checks] == warned
    load = decode_load(encode_load(LoadMeter(60).measure(view, view.composition)))
    assert load.directions.rx.protection.value == reason


def downloading(**rates):
    """Return the windows' report on a job with these rates, in Mbit/s by treatment."""
    amounts = {Treatment[name.upper()]: rate * M * MEMORY_S / 8 for name, rate in rates.items()}
    return WindowReport(state=State.ACTIVE, reason="", pods={COPY: amounts})


@pytest.mark.parametrize(
    ("report", "parts"),
    [
        (downloading(bounded=900), []),
        (downloading(bounded=850, not_tcp=50), []),
        (downloading(no_service=900), []),
        (downloading(bounded=600, not_tcp=200, options=100), ["a large download of jobs/copy", "QUIC"]),
        (WindowReport(state=State.UNAVAILABLE, reason="no BPF"), ["not in use", "no BPF"]),
    ],
    ids=["bounded", "a small rest", "no service", "QUIC", "unavailable"],
)
def test_priority_names_a_large_download_that_receive_windows_miss(capsys, report, parts):
    with running(sample.SampleAgent(replace(filled(quiet()), windows=report))) as socket:
        answer = StatusClient(str(socket)).get("/v1/status")["directions"]["rx"]["protection"]
        assert answer["message"] in netqosctl(socket, capsys, "explain shop/web")[1]
    assert (answer["state"], "receive windows" in answer["message"]) == ("priority", bool(parts))
    assert [part for part in parts if part not in answer["message"]] == []


@pytest.mark.parametrize(("label", "shares_level"), [("BE", True), ("LS", False)])
def test_a_pod_below_its_share_is_told_that_it_can_wait_in_a_full_level(capsys, label, shares_level):
    view = node_with(pod("shop/web", labels={LABEL: label}), web_bps=10 * M)
    waits = {key: wait for key, wait in view.usage.waits.items() if key[0] == COPY}
    with running(sample.SampleAgent(replace(view, usage=replace(view.usage, waits=waits)))) as socket:
        summary = StatusClient(str(socket)).get("/v1/explain?pod=shop/web")["summary"]
    assert ("Other pods fill its level L2, so its egress and ingress can wait" in summary) == shares_level


def test_a_pod_in_l2_is_not_promised_the_services_priority(capsys):
    with running(sample.SampleAgent(filled(quiet()))) as socket:
        texts = [netqosctl(socket, capsys, f"explain {name}")[1] for name in ("jobs/copy", "shop/web")]
    assert ["does not have that priority" in text for text in texts] == [True, False]


@pytest.mark.parametrize("label", ["BE", "LS"])
def test_the_load_of_measure_is_not_blamed_on_its_namespace(capsys, label):
    status = status_when_filled_by("netqos-system/netqos-check-0a1b2c3d", label, capsys)
    assert "filled by netqos's test load" in status
    assert [word for word in ("netqos-system", "batchPods") if word in status] == []


def status_when_filled_by(name, label, capsys):
    view = filled(quiet(web=pod(name, labels={LABEL: label})), {name: 1000})
    with running(sample.SampleAgent(view)) as socket:
        return netqosctl(socket, capsys, "status")[1]


def test_a_tenant_cannot_hide_behind_the_name_of_a_test_pod(capsys):
    status = status_when_filled_by("team/netqos-check-deadbeef", "LS", capsys)
    assert ("team/netqos-check-deadbeef filled it" in status, "test load" in status) == (True, False)


@pytest.mark.parametrize(
    ("name", "is_crowded"),
    [
        ("netqos-system/netqos-check-0a1b2c3d", False),
        ("netqos-system/netqos-checker", True),
        ("team/netqos-check-0a1b2c3d", True),
    ],
)
def test_the_load_of_check_crowds_no_level(name, is_crowded):
    desired = quiet("LS", pod(name, labels={LABEL: "LS"})).composition.desired
    uses = {pod.uid: Use(Level.L1, M if pod.uid == COPY else 990 * M) for pod in desired.pods}
    link, crowd = Link(is_full=True, level_bps=PerLevel(0, 991 * M, 0)), None
    for second in range(20):
        interval = Interval(start_s=second, end_s=second + 1, uses=PerDirection(tx={}, rx=uses))
        crowd = crowding.step(crowd, desired, RX, interval, link=link)
    assert bool(crowd and crowd.finding) == is_crowded
    if is_crowded:
        with running(sample.SampleAgent(with_findings(filled(quiet()), crowd.finding))) as socket:
            answer = StatusClient(str(socket)).get("/v1/status")["directions"]["rx"]["protection"]
        assert answer["reason"] == "same-level"


@pytest.mark.parametrize("pod_network", ["Cilium", ""])
def test_doctor_warns_of_a_measured_bypass_and_names_the_setting(pod_network):
    with running(sample.SampleAgent(bypassed(quiet()))) as socket:
        (check,) = network.pod_network(pod_network, ("ebpf",), daemon.bypasses(StatusClient(str(socket))))
    assert (check.name, check.verdict.value, check.hint) == ("pod network", "warn", BYPASS.hint)
