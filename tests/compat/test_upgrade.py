"""The daemon takes over from a released one: its kernel objects, its state folder and its recordings."""

import json
import re
import socket
import struct
import time
from pathlib import Path

import pytest

from netqos.cli.ctl import main as netqosctl_main
from netqos.rig.daemon import DEADLINE_S, Daemon, DaemonFailed, netqosctl
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from netqos_tc.htb.queue_lengths import datagram_bytes
from testbed.features import find
from testbed.waiting import wait_until, wait_until_applied
from tests.compat import release
from tests.compat.release import BEFORE_SPLITTING, FIRST, FOLDER, LATEST, RELEASES, each_of
from tests.losses import assert_no_loss

M = 1_000_000
NLMSGHDR = struct.Struct("=IHHII")
NLM_F_REQUEST_AND_ACK = 5
NOT_COMPARED = re.compile(
    r"class tbf |\w+ fq_codel |class htb 4e5[12]:(1|10|10[c-f]) |qdisc .* 4e51:10[cd] |chain (thin|other_nic) "
)
"""A tbf's implicit class and its fq_codel; the total and L0, which the control loop adjusts; and the later leaves for
thin flows, which take half of the rate of the host's leaves.
"""

shapes = pytest.mark.kernel("htb", "tbf", "u32", "nft", "nft-fib", "nft-socket", "ifb", "clsact")
replays_kernel_objects = pytest.mark.kernel("tc-actions", "nft-dscp")

UNREACHABLE = {
    "current-context": "c",
    "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
    "users": [{"name": "u", "user": {"token": "unused"}}],
}
"""A kubeconfig for a closed port in the rig's own namespace, so that pods and NodeSLO come from the state folder."""


def replay_netlink_writes():
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as route:
        for line in (FIRST.fixtures / "netlink.txt").read_text().splitlines():
            kind, flags, text = line.split()
            body = bytes.fromhex(text)
            header = NLMSGHDR.pack(
                NLMSGHDR.size + len(body), int(kind), int(flags) | NLM_F_REQUEST_AND_ACK, 0, 0
            )
            route.send(header + body)
            assert struct.unpack_from("=i", route.recv(65536), NLMSGHDR.size) == (0,), line


def restore_state(daemon, released):
    for path in (released.fixtures / "state").rglob("*.json"):
        copy = daemon.paths.state / path.relative_to(released.fixtures / "state")
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(path.read_text().replace(FOLDER, str(daemon.paths.folder)))
    overrides = daemon.paths.state / "overrides.json"
    stored = json.loads(overrides.read_text())
    stored["document"][0] |= {
        "boot_id": Path("/proc/sys/kernel/random/boot_id").read_text().strip(),
        "expires_boot_s": time.clock_gettime(time.CLOCK_BOOTTIME) + 3600,
        "expires_wall_s": time.time() + 3600,
    }
    overrides.write_text(json.dumps(stored))


def describe_qdisc(qdisc):
    """Give a queue's length in whole frames, and at least a datagram's. An upgrade lengthens a queue in place."""
    options = {key: value for key, value in qdisc["options"].items() if key != "direct_packets_stat"}
    if qdisc["kind"] == "tbf" and qdisc["dev"] == "up0" and find("fq_codel").is_present:
        # The tbf's own length has no effect once fq_codel is below it.
        options = {key: value for key, value in options.items() if key not in {"limit", "lat"}}
    if "limit" in options:
        options["limit"] = max(options["limit"], datagram_bytes(1500)) // 1514
    return f"qdisc {qdisc['kind']} {qdisc['handle']} {qdisc['dev']} parent {qdisc.get('parent')} {options}"


def kernel_objects(rig):
    """List the tc objects and the nft table's handle, chains and elements. An upgrade declares its maps again."""
    commands = []
    for device in json.loads((FIRST.fixtures / "links.json").read_text()):
        commands += [["tc", kind, "show", "dev", device] for kind in ("class", "filter")]
        commands.append(["tc", "filter", "show", "dev", device, "egress"])
    text = "".join(rig.node.run(command).stdout for command in commands)
    # A redirect with the handle 1 is created again with another, and so with the current program.
    text = re.sub(r"(pref 65106 bpf .*) handle \S+(.*) id \d+(.*) tag \w+", r"\1\2\3", text)
    lines = re.sub(r" leaf \S+", "", text).splitlines()
    lines += map(describe_qdisc, json.loads(rig.node.run(["tc", "-json", "-raw", "qdisc", "show"]).stdout))
    table = rig.node.run(["nft", "--handle", "list", "table", "inet", "netqos"]).stdout
    lines += re.findall(r'(?:table|chain) .*|\S+ comment "\S+" : [^,}]*\w', table)
    return {line for line in lines if not NOT_COMPARED.match(line)}


def size_of(text):
    """Convert a size that tc prints, such as 1600b or 16Kb."""
    return int(text.rstrip("Kb")) * (1024 if text.endswith("Kb") else 1)


def assert_only_the_leaves_began_to_split(before, after):
    """Both totals are low enough for that. The control leaf and the local one are in no level.

    The classes of L1 and L2 stay, and their burst grows to their cburst, which is below a message at these totals.
    """
    bursts = re.findall(r"class htb 4e5[12]:1[12] .* burst (\S+) cburst (\S+)", "\n".join(after))
    assert len(bursts) == 4
    for burst, cburst in bursts:
        assert size_of(burst) == pytest.approx(size_of(cburst), rel=0.01)
    before, after = (
        {re.sub(r"(class htb 4e5[12]:1[12] .*) burst \S+", r"\1", line) for line in lines}
        for lines in (before, after)
    )

    def kinds_and_parents(lines):
        return sorted(re.sub(r"qdisc (\w+) .* parent (\S+) .*", r"\1 \2", line) for line in lines)

    fifos = kinds_and_parents(line for line in before if re.match(r"qdisc bfifo (?!.*4e5(1:c|2:e) )", line))
    assert kinds_and_parents(before - after) == fifos
    assert kinds_and_parents(after - before) == [fifo.replace("bfifo", "tbf") for fifo in fifos]


def pods_of(daemon):
    return {pod["name"]: pod for pod in daemon.client.get("/v1/pods")["pods"]}


@pytest.fixture
def rig():
    with Rig(pods=release.PODS) as rig:
        yield rig


@pytest.fixture
def left_by_release(rig, released):
    """A daemon, not yet started, with a release's state folder and the first release's kernel objects."""
    kubeconfig = rig.folder / "kubeconfig"
    kubeconfig.write_text(json.dumps(UNREACHABLE))
    kubernetes = {"enable": True, "kubeconfig": str(kubeconfig)}
    daemon = release.DaemonWithoutBpf(rig, release.configuration(rig, kubernetes=kubernetes))
    rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", *release.EARLIER_ROOT.split()])
    rig.node.call(replay_netlink_writes)
    rig.node.run(["nft", "-f", str(FIRST.fixtures / "table.nft")])
    restore_state(daemon, released)
    return daemon


@shapes
@replays_kernel_objects
@each_of([FIRST])
def test_kernel_objects_are_adopted_and_only_leaf_qdiscs_are_replaced(rig, left_by_release):
    # These digests of nft bytecode hold only for the kernel and nft that made them. The live upgrade below has its own.
    (left_by_release.paths.state / "backends/tc/rules.json").unlink()
    before = kernel_objects(rig)
    left_by_release.start()
    wait_until(lambda: "api" in pods_of(left_by_release) and kernel_objects(rig) != before)
    assert left_by_release.stop() == 0
    assert_only_the_leaves_began_to_split(before, kernel_objects(rig))


@shapes
@replays_kernel_objects
@each_of(RELEASES)
def test_the_state_folder_is_read_whole(rig, left_by_release):
    daemon = left_by_release
    daemon.paths.config.write_text("node: [")
    daemon.start(env={"STATE_DIRECTORY": str(daemon.paths.state)})
    wait_until(lambda: "api" in pods_of(daemon))
    pods = pods_of(daemon)
    levels = daemon.client.get("/v1/status")["directions"]["tx"]["levels"]
    overrides = daemon.client.get("/v1/overrides")["overrides"]
    assert daemon.stop() == 0
    assert {name: pod["level"] for name, pod in pods.items()} == {
        "web": "L0",
        "batch": "L2",
        "slow": "L1",
        "api": "L1",
    }
    assert pods["api"]["limits"]["egress"]["bps"] == 40 * M
    assert (levels["L2"]["guarantee_bps"], levels["L2"]["ceiling_bps"]) == (40 * M, 140 * M)
    assert [override["reason"] for override in overrides] == ["fixture"]
    assert list(daemon.paths.state.rglob("*.set-aside")) == []


@shapes
@replays_kernel_objects
@each_of(RELEASES)
def test_cleanup_restores_the_root_qdisc_that_the_release_saved(rig, left_by_release):
    cleanup = netqosctl(left_by_release, ["cleanup", "--config", str(left_by_release.paths.config)])
    rig.node.run(cleanup, timeout_s=DEADLINE_S)
    assert rig.node.run(["tc", "qdisc", "show", "dev", rig.uplink]).stdout.startswith("qdisc tbf 7: root")
    assert "netqos" not in rig.node.run(["nft", "list", "tables"]).stdout


@shapes
def test_0_8_0_starts_with_the_state_of_single_totals_once_they_are_maps(tmp_path):
    def with_total(total):
        pools = [{"nodeSelector": {}, "bandwidth": total}]
        uplinks = [{"name": rig.uplink, "bandwidth": total}]
        return {"node": {"bandwidth": total, "uplinks": uplinks, "pools": pools}, "policy": {"enable": True}}

    def totals_bps():
        wait_until_applied(daemon)
        directions = daemon.client.get("/v1/status")["directions"]
        return [directions[direction]["total_bps"] for direction in ("tx", "rx")]

    environment = release.BEFORE_SINGLE_TOTALS.unpack(tmp_path)
    with Rig() as rig:
        daemon = Daemon(rig, with_total("200M"))
        daemon.start()
        assert totals_bps() == [200 * M, 200 * M]
        assert daemon.stop() == 0
        assert "200M" in (daemon.paths.state / "configuration.json").read_text()

        with pytest.raises(DaemonFailed, match="is not a map"):
            daemon.start(env=environment)

        daemon.configure(with_total({"tx": "200M", "rx": "200M"}))
        daemon.start(env=environment)
        assert totals_bps() == [200 * M, 200 * M]
        assert daemon.stop() == 0
        assert list(daemon.paths.state.rglob("*.set-aside")) == []


@each_of(RELEASES)
def test_a_recording_replays_to_the_same_decisions_but_for_headroom_between_bursts(released, capsys):
    exit_code = netqosctl_main(["replay", "--json", str(released.fixtures / "recording.jsonl")])
    replayed = json.loads(capsys.readouterr().out)
    assert exit_code == bool(replayed["unequal"])
    assert len(replayed["unequal"]) == replayed["unequal_decisions"] < replayed["decisions"]
    for decision in replayed["unequal"]:
        assert decision["recorded"] | {"headroom_bps": 0} == decision["again"]


def start_released(rig, released, folder):
    """Return a release's running daemon, which has applied an override."""
    daemon = Daemon(rig, release.configuration(rig))
    daemon.start(env=released.unpack(folder))
    wait_until_applied(daemon)
    daemon.client.put("/v1/overrides/workload:batch", {"egress": "30M", "ingress": "30M", "ttl": "1h"})
    wait_until(lambda: rig.node.run(["tc", "class", "show", "dev", "netqos-ifb"]).stdout.count("ceil 30Mbit"))
    return daemon


def upgrade(rig, daemon):
    assert daemon.stop() == 0
    daemon.start()
    wait_until_applied(daemon)
    wait_until(lambda: rig.node.run(["tc", "qdisc", "show"]).stdout.count("qdisc bfifo") == 2)


@shapes
@each_of([BEFORE_SPLITTING[-1], LATEST])
def test_an_upgrade_keeps_the_kernel_objects_and_the_overrides(released, rig, tmp_path):
    daemon = start_released(rig, released, tmp_path)
    before = kernel_objects(rig)
    upgrade(rig, daemon)
    overrides = daemon.client.get("/v1/overrides")["overrides"]
    assert daemon.stop() == 0
    assert "htb 4e51:10d " in rig.node.run(["tc", "class", "show", "dev", rig.uplink]).stdout
    if released in BEFORE_SPLITTING:
        assert_only_the_leaves_began_to_split(before, kernel_objects(rig))
    else:
        assert kernel_objects(rig) == before
    assert [override["uid"] for override in overrides] == ["workload:batch"]


@shapes
@pytest.mark.serial
@pytest.mark.extended
@pytest.mark.real_clock
def test_an_upgrade_under_traffic_breaks_no_connection_and_loses_no_packet(rig, tmp_path):
    daemon = start_released(rig, LATEST, tmp_path)
    with Traffic(rig) as traffic:
        flows = [traffic.tcp(pod, towards_pod=down) for pod in ("batch", "slow") for down in (False, True)]
        for flow in flows:
            flow.start()
        with assert_no_loss(rig.pod("web"), rig.wire):
            upgrade(rig, daemon)
        for flow in flows:
            flow.check()
