"""netqosd with the ebpf backend, under real traffic: status, restarts, switching backends and cleanup."""

from __future__ import annotations

import contextlib
import json
import os
import re
from functools import partial

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import private_bpffs
from netqos.rig.daemon import Daemon, document, netqosctl, workload
from netqos.rig.meter import Meter, udp_framing
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.probes import start_echo
from netqos.rig.processes import run_tool
from netqos.rig.traffic import Datagrams, Traffic, arriving
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.plan.objects import IngressPlace
from testbed import features
from testbed.rates import about, assert_rates
from testbed.waiting import eventually, pause, wait_until

pytestmark = [pytest.mark.kernel("veth", "bpf")]

LIMIT_BPS = 2_000_000
FLOOD = Datagrams(rate_bps=4 * LIMIT_BPS, payload=1000, segments=1)


@pytest.fixture
def root():
    with private_bpffs() as folder:
        yield folder / "netqos"


@pytest.fixture
def rig():
    with Rig(pods=("web", "batch")) as rig:
        yield rig


class Confined(Daemon):
    """netqosd with the capabilities that the chart grants for tc."""

    capabilities = "+net_admin,+bpf,+dac_override"

    @property
    def command(self):
        return ["setpriv", f"--bounding-set=-all,{self.capabilities}", *super().command]


def config(rig, root, backends=("ebpf",), **options):
    workloads = [
        workload(rig, "web", Level.L0),
        workload(rig, "batch", Level.L2, limits={"egress": "2M", "ingress": "2M"}),
    ]
    settings = {"backends": list(backends), "backendOptions": {"ebpf": {"pinPath": str(root), **options}}}
    return document(rig, {}, workloads=workloads, **settings)


def started(rig, document):
    daemon = Daemon(rig, document)
    daemon.start()
    return daemon


def backend(daemon):
    return daemon.client.get("/v1/status")["backends"]["ebpf"]


def states(status):
    return {name: backend["state"] for name, backend in status["backends"].items()}


def runs_only(daemon, name):
    return states(daemon.client.get("/v1/status")) == {name: "ok", "files": "ok"}


def wait_for_only(daemon, name):
    wait_until(lambda: runs_only(daemon, name))


def attachments(rig, root):
    with rig.node.entered(), Datapath.existing(root) as datapath:
        links = {path.name: path.stat().st_ino for path in root.glob("*/links/*")}
        return set(datapath.hooks.attached()), links, datapath.slots()


def footprint(rig, root):
    commands = (["tc", "qdisc", "show"], ["nft", "list", "ruleset"], ["ip", "-brief", "link"])
    qdiscs, ruleset, links = (rig.node.run(command).stdout for command in commands)
    # Only the names: the kernel updates a new link's operational state up to a second late.
    names = [line.split()[0] for line in links.splitlines()]
    return [qdiscs, ruleset, names], sorted(root.parent.rglob("*"))


def doctor(rig, daemon):
    """Return the exit code of `netqosctl doctor` and its checks."""
    command = netqosctl(daemon, ["--json", "doctor", "--config", str(daemon.paths.config)])
    done = rig.node.run(command, check=False, timeout_s=90)
    return done.returncode, json.loads(done.stdout)["checks"]


def stop_and_clean_up(rig, daemon):
    daemon.stop()
    rig.node.run(netqosctl(daemon, ["cleanup", "--config", str(daemon.paths.config)]), timeout_s=90)


def test_status_and_doctor_show_the_mode_and_police_promises_no_guarantee(rig, root):
    daemon = started(rig, config(rig, root, ingress="police"))
    status = daemon.client.get("/v1/status")
    egress = "edt" if features.find("fq").is_present else "police"
    assert status["backends"]["ebpf"]["modes"] == {"tx": egress, "rx": "police"}
    assert status["directions"]["tx"]["enforced_by"] == (["ebpf"] if egress == "edt" else [])
    assert "guarantees are not enforced" in status["directions"]["rx"]["not_enforced"]
    assert [finding["code"] for finding in status["findings"]] == []
    batch = next(pod for pod in daemon.client.get("/v1/pods")["pods"] if pod["name"] == "batch")
    assert [limit["enforced_by"] for limit in batch["limits"].values()] == [["ebpf"], ["ebpf"]]
    shown = rig.node.run(netqosctl(daemon, ["status"])).stdout
    assert f"(egress {egress}, ingress police)" in shown
    assert shown.count("ceiling only") == (3 if egress == "edt" else 6)
    _code, checks = doctor(rig, daemon)
    assert any(
        f"egress in {egress} mode" in check["text"] for check in checks if check["name"] == "backend ebpf"
    )


def assert_doctor_passes(rig, daemon, *, used, unused):
    wait_until(lambda: daemon.client.get("/v1/status")["directions"]["tx"]["enforced_by"] == [used])
    code, checks = doctor(rig, daemon)
    assert (code, [listed_check for listed_check in checks if listed_check["verdict"] == "fail"]) == (0, [])
    (check,) = (listed_check for listed_check in checks if listed_check["name"] == f"backend {unused}")
    assert check["verdict"] == "ok"
    assert "police" not in check["text"]


@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket")
@pytest.mark.parametrize(
    ("used", "fails"), [(["ebpf"], False), (["ebpf", "terway"], False), (["tc"], True), (["terway"], True)]
)
def test_an_obstacle_to_tc_fails_doctor_unless_ebpf_is_configured(rig, root, tmp_path, *, used, fails):
    rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", "handle", "9:", "htb"])
    settings = config(rig, root, used)
    settings["backendOptions"]["terway"] = {"folder": str(tmp_path)}
    code, checks = doctor(rig, Daemon(rig, settings))
    failed = {check["name"] for check in checks if check["verdict"] == "fail"}
    assert failed - {"backend terway"} == ({"backend tc"} if fails else set())  # terway depends on the host
    assert code == bool(failed)


def test_the_live_ceiling_of_l0_and_the_counters_come_from_the_kernel(rig, root):
    settings = config(rig, root)
    settings["node"] = {"bandwidth": {"tx": "20M", "rx": "20M"}}
    daemon = started(rig, settings)

    def levels():
        return daemon.client.get("/v1/status")["directions"]["tx"]["levels"]

    wait_until(lambda: levels()["L0"]["current_ceiling_bps"] == 20_000_000)
    with Traffic(rig) as traffic:
        traffic.udp("batch", FLOOD).start()
        # Far from contention, so the control loop's own decision would still be the total.
        wait_until(lambda: 17_000_000 < levels()["L0"]["current_ceiling_bps"] < 19_000_000)
        wait_until(lambda: levels()["L2"]["rate_bps"] > LIMIT_BPS / 2)

        def egress():
            pods = daemon.client.get("/v1/pods?counters=true")["pods"]
            counters = next(pod["counters"] for pod in pods if pod["name"] == "batch")
            return next(counter for counter in counters if counter["direction"] == "tx")

        wait_until(lambda: egress()["drops"] > 0 and egress()["sent_bytes"] > 0)
    assert backend(daemon)["repairs"] == 0
    assert os.sched_getscheduler(daemon.pid) == os.SCHED_OTHER
    assert "slot" in rig.node.run(netqosctl(daemon, ["explain", "batch", "--all"])).stdout
    top = rig.node.run(netqosctl(daemon, ["top", "--count", "1"])).stdout
    assert sum(line.split()[:1] == ["L0"] for line in top.splitlines()) == 2


@pytest.mark.serial
@pytest.mark.parametrize("attach", ["auto", "clsact"])
def test_limits_hold_through_a_restart_that_attaches_nothing(rig, root, attach):
    daemon = started(rig, config(rig, root, attach=attach))
    before = attachments(rig, root)
    framing = udp_framing(FLOOD.payload)
    sources = {direction.value: arriving(rig, "batch", direction, framing=framing) for direction in Direction}

    def restart():
        daemon.kill()
        pause(0.5)
        daemon.start()
        assert attachments(rig, root) == before
        assert backend(daemon)["last_result"] == {"ok": True, "applied": 0, "failures": []}

    with Traffic(rig) as traffic, Meter(rig.wire, sources) as meter:
        for towards_pod in (False, True):
            traffic.udp("batch", FLOOD, towards_pod=towards_pod).start()
        # The first second uses up the policer's burst.
        assert_rates(meter, dict.fromkeys(sources, about(LIMIT_BPS)), settle_s=1, during=restart)


@pytest.mark.serial
@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket")
@pytest.mark.real_clock
def test_switching_backends_keeps_traffic_flowing_and_cleanup_restores_the_node(rig, root):
    rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", "handle", "9:", "pfifo_fast"])
    before = footprint(rig, root)
    daemon = started(rig, config(rig, root, ["tc"]))

    def switch(name):
        daemon.configure(config(rig, root, [name]))
        wait_for_switch(name)

    def wait_for_switch(name):
        wait_for_only(daemon, name)
        wait_until(lambda: ("htb" in footprint(rig, root)[0][0]) == (name == "tc"))
        assert root.exists() == (name == "ebpf")
        if name == "ebpf":
            wait_until(lambda: os.sched_getscheduler(daemon.pid) == os.SCHED_OTHER)

    def switch_under_echoes(old, new):
        switch(old)
        echo_for_2_s = partial(start_echo, rig.pod("web"), rig.wire.address, count=200)
        echoes = [echo_for_2_s()]
        daemon.configure(config(rig, root, [new]))
        # The datapath changes only after the programs have loaded, however long that takes.
        while not eventually(lambda: runs_only(daemon, new), 2):
            echoes.append(echo_for_2_s())
        wait_for_switch(new)
        # The kernel stops a device briefly to replace its root qdisc, or to add or delete clsact.
        assert sum(echo.result().lost for echo in echoes) <= 2

    for old, new in (("tc", "ebpf"), ("ebpf", "tc")):
        switch_under_echoes(old, new)
    switch("ebpf")
    if features.find("fq").is_present:
        wait_until(lambda: backend(daemon)["modes"] == {"tx": "edt", "rx": "hold"})
    stop_and_clean_up(rig, daemon)
    assert footprint(rig, root) == before


def switched(rig, root, names, **options):
    """Start netqosd with the first backend and switch to each of the others, always attaching by clsact."""
    first, *others = names
    daemon = started(rig, config(rig, root, [first], attach="clsact", **options))
    for name in (first, *others):
        daemon.configure(config(rig, root, [name], attach="clsact", **options))
        wait_for_only(daemon, name)
    return daemon


@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket", "ifb")
@pytest.mark.parametrize(
    ("names", "ingress"),
    [(("ebpf", "tc"), "police"), pytest.param(("ebpf", "tc", "ebpf"), "edt", marks=pytest.mark.kernel("fq"))],
)
def test_after_a_switch_doctor_passes_and_cleanup_leaves_no_clsact(rig, root, names, ingress):
    """The last backend has the root qdisc, which must not count as an obstacle to the other one."""
    before = footprint(rig, root)
    daemon = switched(rig, root, names, ingress=ingress)
    assert_doctor_passes(rig, daemon, used=names[-1], unused=names[-2])
    stop_and_clean_up(rig, daemon)
    assert footprint(rig, root) == before


@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket", "ifb")
def test_ebpf_inherits_the_clsact_of_tc(rig, root):
    before = footprint(rig, root)
    stop_and_clean_up(rig, switched(rig, root, ("tc", "ebpf"), ingress="police"))
    assert footprint(rig, root) == before


@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket", "ifb")
def test_tc_inherits_a_clsact_on_which_ebpf_has_only_an_ingress_filter(rig, root, tmp_path):
    (tmp_path / "batch").symlink_to(rig.pod("batch").path)
    before = footprint(rig, root)
    stop_and_clean_up(rig, switched(rig, root, ("ebpf", "tc"), podNamespaces=str(tmp_path)))
    assert footprint(rig, root) == before


@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket", "ifb")
@pytest.mark.parametrize("names", [("tc", "ebpf"), ("ebpf", "tc")])
def test_cleanup_after_a_switch_keeps_a_foreign_clsact_and_one_with_a_foreign_filter(rig, root, names):
    created, shared = (f"pod{rig.number(name)}" for name in ("web", "batch"))
    rig.node.run(["tc", "qdisc", "add", "dev", created, "clsact"])
    daemon = switched(rig, root, names)
    match_all = ["pref", "7", "u32", "match", "u32", "0", "0", "classid", "1:1"]
    rig.node.run(["tc", "filter", "add", "dev", shared, "ingress", *match_all])
    stop_and_clean_up(rig, daemon)
    assert set(re.findall(r"qdisc clsact \S+ dev (\S+)", footprint(rig, root)[0][0])) == {created, shared}
    assert "pref 7 u32" in rig.node.run(["tc", "filter", "show", "dev", shared, "ingress"]).stdout


@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket")
def test_without_capabilities_the_tc_backend_keeps_enforcing(rig, root):
    daemon = Confined(rig, config(rig, root, ["tc"]))
    daemon.start()
    daemon.configure(config(rig, root))
    wait_until(lambda: "ebpf" in daemon.client.get("/v1/status")["backends"] and backend(daemon)["findings"])
    (finding,) = backend(daemon)["findings"]
    assert finding["code"] == "ebpf-no-capabilities"
    assert "CAP_PERFMON" in finding["message"]
    assert daemon.client.get("/v1/status")["directions"]["tx"]["enforced_by"] == ["tc"]
    assert start_echo(rig.pod("web"), rig.wire.address, count=5).result().lost == 0
    assert not root.exists()


@pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket")
@pytest.mark.parametrize(("attach", "has_mount"), [("auto", True), ("clsact", False)])
def test_programs_left_by_a_rollback_are_reported_and_removed_once_the_rights_are_back(
    rig, root, attach, has_mount
):
    def managed_filters():
        return "netqos" in rig.node.run(["tc", "filter", "show", "dev", rig.uplink, "egress"]).stdout

    started(rig, config(rig, root, attach=attach)).stop()
    daemon = Confined(rig, config(rig, root, ["tc"]))
    with contextlib.ExitStack() as stack:
        if not has_mount:
            run_tool(["mount", "-t", "tmpfs", "hidden", str(root.parent)])
            stack.callback(run_tool, ["umount", str(root.parent)])
        daemon.start()
        (finding,) = backend(daemon)["findings"]
        assert finding["code"] == "ebpf-pins-unreachable"
        assert "ebpf: true" in finding["hint"]
        wait_until(lambda: daemon.client.get("/v1/status")["ready"])
        assert re.search(
            "^backends .*ebpf", rig.node.run(netqosctl(daemon, ["status"]), check=False).stdout, re.MULTILINE
        )
        daemon.stop()
    daemon.capabilities += ",+perfmon"
    daemon.start()
    wait_for_only(daemon, "tc")
    wait_until(lambda: daemon.client.get("/v1/status")["directions"]["tx"]["enforced_by"] == ["tc"])
    assert (root.exists(), managed_filters()) == (False, False)


def test_a_reload_with_tc_beside_ebpf_is_rejected_and_changes_nothing(rig, root):
    daemon = started(rig, config(rig, root))
    before = footprint(rig, root)
    daemon.configure(config(rig, root, ["tc", "ebpf"]))
    wait_until(lambda: "tc and ebpf" in json.dumps(daemon.client.get("/v1/status")))
    assert states(daemon.client.get("/v1/status")) == {"ebpf": "ok", "files": "ok"}
    assert footprint(rig, root) == before
    checked = rig.node.run([*daemon.command, "--check-config"], check=False, timeout_s=90)
    assert (checked.returncode, "tc and ebpf" in checked.stdout + checked.stderr) == (5, True)


def ingress(daemon, pod):
    """Return whether `explain` reports the pod's ingress limit as enforced, and the steps of its ingress path."""
    answer = daemon.client.get(f"/v1/explain?pod={pod}")
    verdicts = {
        entry["enforced"]
        for entry in answer["enforcement"]
        if entry["direction"] == "ingress" and entry["what"] == "limit"
    }
    steps = [step for path in answer["paths"] if path["direction"] == "ingress" for step in path["steps"]]
    return verdicts == {True}, " -> ".join(steps)


@pytest.mark.kernel("tcx")
@pytest.mark.parametrize(
    ("network", "listed", "place"),
    [
        ("routed", None, IngressPlace.HOST),
        ("routed", (), IngressPlace.UNLISTED),
        ("bridge", ("web",), IngressPlace.UNLISTED),
        ("routed", ("batch",), IngressPlace.POD),
        ("bridge", ("batch",), IngressPlace.POD),
    ],
)
def test_explain_says_where_ingress_is_shaped(root, tmp_path, *, network, listed, place):
    with Rig(pods=("web", "batch"), network=NETWORKS[network]) as rig:
        for name in listed or ():
            (tmp_path / name).symlink_to(rig.pod(name).path)
        options = {} if listed is None else {"podNamespaces": str(tmp_path)}
        daemon = started(rig, config(rig, root, **options))
        wait_until(lambda: ingress(daemon, "batch")[0])
        assert f"{place.value} ->" in ingress(daemon, "batch")[1]


def test_a_pod_whose_namespace_cannot_be_entered_is_not_reported_as_enforced(rig, root, tmp_path):
    (tmp_path / "batch").symlink_to(rig.pod("batch").path)
    daemon = Confined(rig, config(rig, root, podNamespaces=str(tmp_path)))
    daemon.capabilities += ",+perfmon"
    daemon.start()
    wait_until(lambda: "not attached" in ingress(daemon, "batch")[1])
    assert not ingress(daemon, "batch")[0]
    assert "CAP_SYS_ADMIN" in rig.node.run(netqosctl(daemon, ["explain", "batch"])).stdout
