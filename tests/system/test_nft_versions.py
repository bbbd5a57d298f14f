"""netqos beside programs that use another version of nftables, with Debian's builds of each."""

import json
import re
import sys

import pytest

from netqos.cli.doctor import firewall
from netqos.model.levels import Level
from netqos.rig.daemon import DEADLINE_S, Daemon, document, netqosctl, workload
from netqos.rig.node import Rig
from testbed.environment import Unavailable
from testbed.waiting import wait_until
from tests import nftversions
from tests.compat.release import Release

pytestmark = pytest.mark.kernel("htb", "tbf", "u32", "ifb", "clsact", "nft-fib", "nft-socket", "nft-egress")

OLDEST, OLD, NEW = nftversions.SUITES
BY_TYPE = Release("a445c34c")
"""The last release that declared its sets by `type`."""

FOREIGN = "".join(
    f"table {family} theirs {{ set s {{ type ipv4_addr; }}; }}\n" for family in ("ip", "inet", "netdev")
)
RULE = {
    "matchs": [{"type": "port", "expr": "1,3,5,7,9,11-20"}],
    "actions": [{"action": "bandwidth_max", "value": "1M"}],
}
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
    return sorted(
        re.findall(r'\S+ comment "workload:\S+" : [^,}]*\w', nft(rig, NEW, "list table inet netqos"))
    )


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


def test_a_saved_firewall_loads_at_boot_only_without_the_tables_of_netqos(rig):
    def loads_at_boot(save):
        saved = rig.node.run(["sh", "-c", save]).stdout
        assert saved.count(" theirs {") == 3
        return rig.node.run(["unshare", "--net", "nft", "-f", "-"], text=saved, check=False).returncode == 0

    start(VersionedDaemon(rig, configuration(rig)), OLD)
    nft(rig, OLD, FOREIGN)
    assert not loads_at_boot("nft list ruleset")
    assert loads_at_boot(firewall.SAVE)
