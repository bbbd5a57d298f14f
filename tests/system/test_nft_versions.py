"""netqos beside programs that use another version of nftables, with Debian's builds of each."""

import json
import re
import sys

import pytest

from netqos.cli.doctor import firewall
from netqos.model.levels import Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import DEADLINE_S, Daemon, document, netqosctl, workload
from netqos.rig.node import Rig
from testbed.environment import Unavailable
from testbed.namespaces.eks_node import add_second_nic
from testbed.waiting import wait_until
from tests import nftversions
from tests.compat.release import Release
from tests.system.pulls import download, wait_for_data

pytestmark = pytest.mark.kernel("htb", "tbf", "u32", "ifb", "clsact", "nft-fib", "nft-socket", "nft-egress")

OLDEST, OLD, NEW = nftversions.SUITES
BY_TYPE = Release("a445c34c")
"""The last release that declared its sets by `type`."""

WITH_NAMES = Release("f4939e02")
"""The last release whose tables did not load at boot."""

FOREIGN = "".join(
    f"table {family} theirs {{ set s {{ type ipv4_addr; }}; }}\n" for family in ("ip", "inet", "netdev")
)
CHAIN_ON_A_MISSING_DEVICE = (
    'table netdev t { chain c { type filter hook ingress device "none" priority 0; }; }'
)
RULE = {
    "matchs": [{"type": "port", "expr": "1,3,5,7,9,11-20"}],
    "actions": [{"action": "bandwidth_max", "value": "1M"}],
}
MARKING_RULE = {"matchs": [{"type": "port", "expr": "=53"}], "actions": [{"action": "dscp", "value": "af21"}]}
TEMPORARY_TABLES = """
import subprocess, sys
from netqos.host.network.loss_counter import loss_counter

counter = loss_counter()
assert counter.arm(["up0", "up1"]), counter.problem
counter.read()
subprocess.run([*sys.argv[1:], "list", "ruleset"], check=True)
counter.disarm()
assert counter.problem is None, counter.problem
assert b"netqos" not in subprocess.check_output([*sys.argv[1:], "list", "tables"])
"""
METER = """
import sys
from types import SimpleNamespace
from netqos.linux.nftables import Nftables
from netqos.model.levels import Level
from netqos_terway.meter import MeterSpec
from netqos_terway.meter_table import MeterTable

table = MeterTable(SimpleNamespace(nft=Nftables, log=lambda event, problem: sys.exit(problem)))
table.open()
spec = MeterSpec(levels=frozenset({("10.0.0.1", Level.L0), ("fd00::1", Level.L2)}))
for _ in range(2):
    table.find()
    table.change(spec)
assert table.find() == spec
print(table.count().tx.l0)
if sys.argv[1:]:
    table.change(None)
    assert table.find() is None
"""


class VersionedDaemon(Daemon):
    version = OLD

    @property
    def command(self):
        return [*nftversions.launcher(self.version), *super().command]


@pytest.fixture
def rig():
    try:
        for version in nftversions.SUITES:
            nftversions.nft(version)
    except Unavailable as problem:
        pytest.skip(str(problem))
    with Rig(("web",), host_pods=("agent",)) as rig:
        yield rig


def nft(rig, version, commands):
    return rig.node.run([*nftversions.nft(version), commands]).stdout


def python(rig, version, *arguments, variables=()):
    return rig.node.run(
        ["env", *variables, *nftversions.launcher(version), sys.executable, *arguments], timeout_s=DEADLINE_S
    ).stdout


def configuration(rig, names=("web", "agent")):
    """Use every kind of set: of addresses, cgroups, connections, verdicts and a rule's values."""
    more = {"limits": {"egress": "5M", "ingress": "5M"}, "rules": {"egress": [RULE], "ingress": [RULE]}}
    return document(rig, {}, workloads=[workload(rig, name, Level.L1, **more) for name in names])


def start(daemon, version, **more):
    daemon.version = version
    daemon.start(**more)
    wait_until(lambda: is_settled(daemon))


def is_settled(daemon):
    daemon.check()
    plans = json.dumps(daemon.client.get("/v1/plan"))
    entries = daemon.client.get("/v1/explain/workload:web")["enforcement"]
    return '"verb"' not in plans and entries and all(entry["enforced"] for entry in entries)


def elements(rig):
    """List the classes of the workloads. The key of a cgroup is left out, because releases differ in it."""
    listed = nft(rig, NEW, "list table inet netqos")
    return sorted(re.findall(r'(?:\S*[.:][0-9a-f]+ )?comment "workload:\S+" : [^,}]*\w', listed))


@pytest.mark.parametrize(("own", "other"), [(OLD, NEW), (NEW, OLD)])
def test_netqosd_and_a_program_of_another_version_both_work(rig, own, other):
    nft(rig, other, FOREIGN)
    before = nft(rig, other, "list ruleset")
    daemon = VersionedDaemon(rig, configuration(rig))
    start(daemon, own)
    assert "map tcp6" in nft(rig, other, "list ruleset")
    nft(rig, other, "add element ip theirs s { 192.0.2.1 }; flush set ip theirs s")

    for damage in ("flush table netdev netqos_edge", "add set inet netqos x { type ipv4_addr; }"):
        nft(rig, other, damage)
    wait_until(lambda: is_settled(daemon) and "set x" not in nft(rig, other, "list ruleset"))
    wait_until(lambda: "fwd to" in nft(rig, other, "list ruleset"))

    daemon.configure(configuration(rig, ["web"]))
    wait_until(lambda: is_settled(daemon) and "netqos_edge" not in nft(rig, other, "list tables"))
    assert daemon.stop() == 0
    python(rig, own, *netqosctl(daemon, ["cleanup", "--config", str(daemon.paths.config)])[1:])
    assert nft(rig, other, "list ruleset") == before


@pytest.mark.parametrize(("own", "other"), [(OLD, NEW), (NEW, OLD)])
def test_the_counting_tables_work_beside_another_version(rig, own, other):
    nft(rig, other, FOREIGN)
    assert "netqos_losses" in python(rig, own, "-c", TEMPORARY_TABLES, *nftversions.nft(other))
    python(rig, own, "-c", METER)
    assert "netqos_meter" in nft(rig, other, "list ruleset")
    python(rig, own, "-c", METER, "delete")


@pytest.mark.parametrize(("before", "after"), [(OLD, OLD), (NEW, NEW), (NEW, OLD)])
def test_an_upgrade_recreates_the_sets_with_their_elements(rig, tmp_path, before, after):
    released = BY_TYPE.unpack(tmp_path)
    daemon = VersionedDaemon(rig, configuration(rig))
    start(daemon, before, env=released)
    assert daemon.stop() == 0
    nft(rig, NEW, "table inet netqos_meter { counter tx_l0 { packets 1 bytes 77 }; }")
    python(rig, before, "-c", METER, variables=[f"PYTHONPATH={released['PYTHONPATH']}"])
    classified = elements(rig)
    assert len(classified) >= 8

    # A library that cannot decode the old table has to replace it, which resets its counters.
    assert int(python(rig, after, "-c", METER)) == (77 if before == after else 0)
    start(daemon, after)  # only now, because a daemon with tc removes the terway backend's table
    assert elements(rig) == classified
    assert set(re.findall(r"\ttype (?!filter)(.*)", nft(rig, OLD, "list ruleset"))) <= {"classid : verdict"}

    assert daemon.stop() == 0
    start(daemon, after, env=released)
    assert elements(rig) == classified


def test_nft_0_9_8_works_while_no_cgroup_is_matched(rig, tmp_path):
    daemon = VersionedDaemon(rig, configuration(rig, ["web"]) | {"paths": {"cgroup": str(tmp_path)}})
    start(daemon, OLD)
    nft(rig, OLDEST, FOREIGN)
    assert "map tx4" in nft(rig, OLDEST, "list ruleset")


def load_at_boot(rig, version, saved):
    """Load a ruleset where no device and no cgroup exists, and return nft's errors."""
    script = 'mount -t tmpfs none /sys/fs/cgroup && exec "$@" -f -'
    command = ["unshare", "--net", "--mount", "sh", "-c", script, "sh", *nftversions.nft(version)]
    return rig.node.run(command, text=saved, check=False).stderr


@pytest.mark.parametrize(
    ("own", "hosts", "uplinks", "expected"),
    [
        (OLD, OLD, ["up0", "up1"], "@sums"),
        (OLD, NEW, ["up0"], "iif"),
        (OLD, NEW, ["up0", "up1"], "@sums"),
        (NEW, OLD, ["up0"], "iif"),
    ],
)
def test_a_saved_firewall_loads_at_boot_with_the_tables_of_netqos(rig, own, hosts, *, uplinks, expected):
    add_second_nic(rig)
    settings = configuration(rig)
    for limited in settings["workloads"]:
        limited["limits"] = limited["limits"] | {"egressPacketRate": 10_000}
        limited["rules"] = limited["rules"] | {"egress": [RULE, MARKING_RULE]}
    settings["policy"]["dscp"] = {"l1": "cs1"}
    settings["node"] = settings.get("node", {}) | {"hostIngress": "auto", "uplinks": uplinks}
    daemon = VersionedDaemon(rig, settings)
    start(daemon, own)
    nft(rig, hosts, FOREIGN)
    with BulkFlows() as flows:  # fills the sets of connections
        download(flows, rig, 443)
        flows.start()
        wait_for_data(flows)
        saved = nft(rig, hosts, "list ruleset")
    for part in ("theirs", expected, "oif", "fwd to", "cgroupv2", "expires", "chain inner18"):
        assert part in saved

    if load_at_boot(rig, hosts, CHAIN_ON_A_MISSING_DEVICE):  # before Linux 6.16
        saved = re.sub(r'hook (\w+) devices? (= \{ .*? \}|".*?")', r'hook \1 device "lo"', saved)
    assert load_at_boot(rig, hosts, saved) == ""

    assert daemon.stop() == 0
    classified = elements(rig)
    rig.node.run([*nftversions.nft(hosts), "-f", "-"], text=f"flush ruleset\n{saved}")
    start(daemon, own)
    assert len(elements(rig)) == len(classified)


def test_a_saved_firewall_loads_with_an_upload_that_began_before_the_upgrade(rig, tmp_path):
    daemon = VersionedDaemon(rig, configuration(rig))
    start(daemon, OLD, env=WITH_NAMES.unpack(tmp_path))
    with BulkFlows() as flows:
        flows.open(rig.node, rig.wire, rig.wire.address)
        flows.start()
        wait_until(lambda: "expires" in nft(rig, OLD, "list set inet netqos meter4"))
        assert daemon.stop() == 0
        start(daemon, OLD)
        saved = nft(rig, OLD, "list table inet netqos")
    assert load_at_boot(rig, OLD, saved) == ""


def test_the_documented_command_saves_only_the_other_tables(rig):
    start(VersionedDaemon(rig, configuration(rig)), OLD)
    nft(rig, OLD, FOREIGN)
    saved = rig.node.run(["sh", "-c", firewall.SAVE]).stdout
    assert re.findall(r"^table \w+ (\w+)", saved, re.MULTILINE) == ["theirs"] * 3
    assert load_at_boot(rig, OLD, saved) == ""
