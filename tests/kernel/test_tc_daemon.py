"""The daemon with the tc backend: deferred repairs leave a whole tree or none, and foreign objects are removed."""

from __future__ import annotations

import contextlib
import re
import signal
import time
from collections.abc import Iterator
from functools import partial

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, workload
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.probes import start_echo
from netqos_tc.model.handles import IFB_NAME as IFB
from testbed.namespaces.ruleset import without_flows
from testbed.namespaces.tc_node import send
from testbed.waiting import eventually

pytestmark = pytest.mark.kernel("htb", "nft", "u32", "nft-fib", "nft-socket")


@pytest.fixture
def rig() -> Iterator[Rig]:
    with Rig(pods=("web", "batch")) as rig:
        yield rig


@pytest.fixture
def daemon(rig: Rig) -> Iterator[Daemon]:
    daemon = Daemon(
        rig,
        {
            "node": {"bandwidth": {"tx": "200M", "rx": "150M"}},
            "policy": {"enable": True},
            "workloads": [workload(rig, "web", Level.L0), workload(rig, "batch", Level.L2)],
        },
    )
    daemon.start()
    yield daemon
    daemon.stop()


def tc(rig: Rig, command: str) -> str:
    return rig.node.run(["tc", *command.split()]).stdout


def parents(rig: Rig) -> dict[str, str]:
    """Return the uplink's HTB classes with their parents."""
    rows = [line.split() for line in tc(rig, f"class show dev {rig.uplink}").splitlines()]
    return {row[2]: row[4] if row[3] == "parent" else "root" for row in rows if row[1] == "htb"}


def findings(daemon: Daemon) -> dict[str, str]:
    """Return the code and severity of every node and backend finding."""
    status = daemon.client.get("/v1/status")
    all_findings = [*status["findings"], *status["backends"]["tc"]["findings"]]
    return {finding["code"]: finding["severity"] for finding in all_findings}


def repairs(daemon: Daemon) -> int:
    return int(daemon.client.get("/v1/status")["backends"]["tc"]["repairs"])


def has_passed(daemon: Daemon) -> bool:
    """Wait for the current pass to end, because it would also repair any drift that happens during it."""
    passes = daemon.client.get("/v1/status")["passes"]
    return eventually(lambda: daemon.client.get("/v1/status")["passes"] > passes)


def test_repeated_root_deletion_never_leaves_a_partial_tree(rig: Rig, daemon: Daemon) -> None:
    """A level changes and the root is deleted twice in a minute. The third root's repair is deferred as a whole."""
    before = parents(rig)
    tc(rig, "class change dev up0 parent 4e51:1 classid 4e51:12 htb rate 1mbit ceil 1mbit")
    assert eventually(lambda: repairs(daemon) == 1)
    assert has_passed(daemon)
    for number in (2, 3):
        tc(rig, "qdisc del dev up0 root")
        assert eventually(lambda: parents(rig) == before)
        assert has_passed(daemon)
        assert repairs(daemon) == number
    tc(rig, "qdisc del dev up0 root")
    assert eventually(lambda: "repair-backoff" in findings(daemon))
    assert parents(rig) == {}
    assert "keeps changing it" in daemon.client.get("/v1/status")["directions"]["tx"]["not_enforced"]
    explained = daemon.client.get("/v1/explain?pod=web")["enforcement"]
    reported = {entry["direction"]: entry["reason"] for entry in explained if entry["what"] == "level"}
    assert "keeps changing it" in reported["egress"]
    assert reported["ingress"] == ""


def test_a_pod_whose_class_keeps_drifting_gets_a_finding(rig: Rig, daemon: Daemon) -> None:
    elements = rig.node.run(["nft", "list", "map", "inet", "netqos", "tx4"]).stdout
    (leaf,) = re.findall(rf"{re.escape(rig.pod('web').address)} .*?: (4e51:\w+)", elements)

    def has_repaired(times: int) -> bool:
        return repairs(daemon) == times

    for number in range(3):
        assert eventually(partial(has_repaired, number))
        assert has_passed(daemon)
        tc(rig, f"class change dev up0 parent 4e51:10 classid {leaf} htb rate 1mbit ceil 1mbit")

    def reported() -> list[str]:
        pod_findings = daemon.client.get("/v1/explain?pod=web")["findings"]
        return [finding["message"] for finding in pod_findings if finding["code"] == "not-enforced-egress"]

    assert eventually(reported)
    assert "keeps changing it" in reported()[0]
    assert eventually(lambda: "repair-backoff" in daemon.log_end())


def test_no_level_is_reported_as_enforced_while_the_table_repair_is_deferred(
    rig: Rig, daemon: Daemon
) -> None:
    def levels() -> dict[str, list[bool]]:
        directions = daemon.client.get("/v1/status")["directions"]
        return {
            direction: [level["enforced"] for level in reported["levels"].values()]
            for direction, reported in directions.items()
        }

    def has_repaired(times: int) -> bool:
        return repairs(daemon) == times

    before = levels()
    for number in range(3):
        assert eventually(partial(has_repaired, number))
        assert has_passed(daemon)
        rig.node.run(["nft", "add table inet netqos { flags dormant; }"])
    assert eventually(lambda: "repair-backoff" in findings(daemon))
    status = daemon.client.get("/v1/status")
    assert before["tx"] == [True] * 3
    assert levels() == {"tx": [False] * 3, "rx": [False] * 3}
    for reported in status["directions"].values():
        assert "table inet netqos: " in reported["not_enforced"]
    reported = daemon.client.get("/v1/explain?pod=web")
    assert [entry["enforced"] for entry in reported["enforcement"]] == [False, False]
    assert "not-enforced-egress" not in findings(daemon)
    assert "flags dormant" in rig.node.run(["nft", "list", "table", "inet", "netqos"]).stdout


@pytest.mark.serial
def test_a_foreign_rule_that_sets_a_managed_class_is_in_status_while_it_exists(
    rig: Rig, daemon: Daemon
) -> None:
    elements = rig.node.run(["nft", "list", "map", "inet", "netqos", "tx4"]).stdout
    (leaf,) = re.findall(rf"{re.escape(rig.pod('web').address)} .*?: (4e51:\w+)", elements)
    chain = "add table ip qos\nadd chain ip qos late { type filter hook postrouting priority 10; }\n"
    source = rig.pod("batch").address
    rig.node.run(
        ["nft", "-f", "-"], text=f"{chain}add rule ip qos late ip saddr {source} meta priority set {leaf}\n"
    )
    assert eventually(lambda: findings(daemon).get("class-set-by-others") == "error", 3)
    explained = daemon.client.get("/v1/explain?pod=batch")["findings"]
    assert [finding["code"] for finding in explained] == ["class-set-by-others"]
    rig.node.run(["nft", "flush", "chain", "ip", "qos", "late"])
    assert eventually(lambda: "class-set-by-others" not in findings(daemon), 3)
    assert repairs(daemon) == 0


def test_foreign_objects_in_the_tree_are_removed(rig: Rig, daemon: Daemon) -> None:
    before = parents(rig)
    tc(rig, "class add dev up0 parent 4e51: classid 4e51:99 htb rate 1gbit")
    tc(rig, "filter add dev up0 parent 4e51: protocol ip prio 50 u32 match u32 0 0 classid 4e51:99")
    assert eventually(lambda: parents(rig) == before)
    assert eventually(lambda: "4e51:99" not in tc(rig, "filter show dev up0 parent 4e51:"))


def test_there_is_no_warning_about_unconfigured_features(rig: Rig, daemon: Daemon) -> None:
    assert findings(daemon) == {}


@pytest.mark.serial
def test_a_foreign_verdict_in_the_table_is_removed_every_time(rig: Rig, daemon: Daemon) -> None:
    """Repairs that connectivity depends on skip the backoff; a rule that is merely missing waits."""

    def table() -> list[str]:
        """Rule order is ignored, because a recreated chain is listed last."""
        return sorted(
            without_flows(rig.node.run(["nft", "-s", "list", "table", "inet", "netqos"]).stdout).splitlines()
        )

    before = table()

    def is_whole() -> bool:
        return table() == before

    for command in (
        "insert rule inet netqos output drop",
        "add chain inet netqos forward { policy drop; }",
        "add chain inet netqos x { type filter hook input priority 0; policy drop; }",
        "insert rule inet netqos forward meta l4proto tcp drop",
    ):
        rig.node.run(["nft", command])
        assert eventually(is_whole, 2), command
    assert "repair-backoff" in findings(daemon)
    rig.node.run(["nft", "flush chain inet netqos output"])
    time.sleep(1)
    assert not is_whole()


def redirects_to_a_tree(rig: Rig) -> bool:
    device = rig.node.run(["ip", "-o", "link", "show", IFB], check=False).stdout
    tree = rig.node.run(["tc", "class", "show", "dev", IFB], check=False).stdout
    filters = tc(rig, f"filter show dev {rig.pod('web').link} egress")
    return ",UP" in device and "4e52:1 " in tree and IFB in filters


@pytest.mark.kernel("ifb", "clsact")
@pytest.mark.parametrize("damage", [f"delete {IFB}", f"set {IFB} down"])
def test_a_pods_ingress_passes_the_repaired_ifb(rig: Rig, daemon: Daemon, damage: str) -> None:
    def shaped_packets() -> int:
        return int(re.findall(r"(\d+) pkt", tc(rig, f"-s qdisc show dev {IFB} root"))[0])

    assert eventually(lambda: redirects_to_a_tree(rig))
    rig.node.run(["ip", "link", *damage.split()])
    assert eventually(lambda: redirects_to_a_tree(rig))
    before = shaped_packets()
    assert not start_echo(rig.wire, rig.pod("web").address, count=20).result().lost_at_s
    assert shaped_packets() - before >= 20


@pytest.mark.kernel("ifb", "clsact")
@pytest.mark.serial
def test_the_ifb_is_repaired_every_time(rig: Rig, daemon: Daemon) -> None:
    """Without the BPF classifier, redirects drop every packet until the repair."""
    assert eventually(lambda: redirects_to_a_tree(rig))
    for command in ("del", "del", "set down", "del", "del"):
        verb, *words = command.split()
        rig.node.run(["ip", "link", verb, IFB, *words])
        assert eventually(lambda: redirects_to_a_tree(rig), 2), command
    assert not start_echo(rig.wire, rig.pod("web").address, count=10).result().lost_at_s


def test_the_original_root_survives_restarts_and_a_lost_state_directory(rig: Rig) -> None:
    tbf = "qdisc add dev up0 root handle 77: tbf rate 123mbit burst 17kb latency 33ms"
    tc(rig, tbf)
    before = tc(rig, "qdisc show dev up0")
    document = {
        "node": {"bandwidth": {"tx": "200M", "rx": "150M"}},
        "policy": {"enable": True},
        "backendOptions": {"tc": {"takeover": ["tbf"]}},
        "onExit": "restore",
    }
    daemon = Daemon(rig, document)
    daemon.start()
    (kept,) = daemon.paths.state.rglob("root-up0.json")
    content = kept.read_bytes()
    rules = kept.with_name("rules.json")
    digests = rules.read_bytes()
    daemon.paths.state.rename(rig.folder / "lost")  # in one step, because the daemon writes its files again
    assert eventually(kept.exists)
    assert eventually(rules.exists)
    assert (kept.read_bytes(), rules.read_bytes()) == (content, digests)
    daemon.kill()
    daemon.start()
    daemon.kill()
    daemon.start()
    daemon.stop()
    assert tc(rig, "qdisc show dev up0") == before
    assert not kept.exists()


@pytest.mark.kernel("ifb", "clsact")
def test_a_port_that_cannot_be_redirected_is_reported_until_it_can() -> None:
    """The pod's port is found with its first packet, however long the shared filter block has existed."""
    with Rig(pods=("web", "batch"), network=NETWORKS["bridge"]) as rig:
        limits = {"egress": "30M", "ingress": "4M"}
        document = {
            "node": {"bandwidth": {"tx": "200M", "rx": "150M"}},
            "policy": {"enable": True},
            "workloads": [
                workload(rig, "web", Level.L0, limits=limits),
                workload(rig, "batch", Level.L2, limits=limits),
            ],
        }
        daemon, veth = Daemon(rig, document), rig.pod("web").link
        with contextlib.ExitStack() as stack:
            stack.callback(daemon.stop)
            daemon.start()
            assert eventually(lambda: "clsact" in tc(rig, f"qdisc show dev {veth}"))
            assert refused(daemon, "web") == set()
            at_once = f"qdisc del dev {veth} clsact\nqdisc add dev {veth} egress_block 7 clsact\n"
            daemon.signal(signal.SIGSTOP)  # or it could restore the clsact qdisc between the two commands
            try:
                rig.node.run(["tc", "-batch", "-"], text=at_once)
            finally:
                daemon.signal(signal.SIGCONT)
            for name in ("web", "batch"):
                rig.pod(name).call(send, rig.wire.address, 3)
                rig.wire.call(send, rig.pod(name).address, 3)
            assert eventually(lambda: refused(daemon, "web") == {("level", "ingress"), ("limit", "ingress")})
            assert refused(daemon, "batch") == set()
            answer = daemon.client.put("/v1/overrides?pod=web", {"ingress": "3M", "ttl": "60s"})
            assert veth in answer["not_enforced"][0]
            tc(rig, f"qdisc del dev {veth} clsact")
            assert eventually(lambda: refused(daemon, "web") == set())


def refused(daemon: Daemon, name: str) -> set[tuple[str, str]]:
    """Return a pod's settings that are not enforced, with their direction."""
    explained = daemon.client.get(f"/v1/explain?pod={name}")["enforcement"]
    return {(entry["what"], entry["direction"]) for entry in explained if entry["reason"]}
