"""A namespace's shared limit against TCP and UDP, on a node whose total is ten thousand times as large."""

import asyncio
import contextlib
import json
from pathlib import Path

import pytest

from netqos.model.ids import IfName
from netqos.model.inputs import NodeFacts, UplinkFacts
from netqos.rig.bpffs import backend_sections
from netqos.rig.buffered import BulkFlows
from netqos.rig.node import Rig
from netqos.rig.traffic import Datagrams, Traffic
from netqos.runtime.backends.registry import build_backends
from netqos.settings.loader import parse_documents
from testbed.bpf.node import ifindex
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.rates import GSO_BYTES, about, assert_rates, at_least
from testbed.waiting import pause
from tests.system.edgenode import M, datapaths
from tests.unit.engine.given import composed, pod

pytestmark = [pytest.mark.kernel("veth", "tbf"), pytest.mark.serial]

LIMIT_BPS = 10 * M
CROWD = [f"ci{number}" for number in range(50)]
NAMESPACES = dict.fromkeys(CROWD, "ci") | {"other": "ci-2"}
both_directions = pytest.mark.parametrize("is_download", [False, True], ids=["egress", "ingress"])


class Node:
    """Applies one desired state after another with a new instance of the backend, as a restarted daemon would."""

    def __init__(self, rig, sections):
        self.rig, self._sections = rig, sections

    def apply(self, *, limit="10M", annotations=None):
        """`annotations` are those of the first pod."""
        entry = {"match": ["ci*"], "defaultLevel": "l2", "minimum": True}
        entry["sharedLimits"] = {"l2": {"egress": limit, "ingress": limit}}
        document = {
            "node": {"bandwidth": {"tx": "100G", "rx": "100G"}},
            "policy": {"enable": True, "namespaces": [entry]},
            "paths": {"state": str(self.rig.folder / "state")},
        }
        settings = parse_documents([("netqos.yaml", json.dumps(document | self._sections))])
        pods = [
            pod(
                f"{namespace}/{name}",
                annotations if name == CROWD[0] else None,
                uid=name,
                addresses=(address,),
            )
            for name, namespace in NAMESPACES.items()
            if (address := self.rig.pod(name).address)
        ]
        uplink = UplinkFacts(
            name=IfName(self.rig.uplink), index=ifindex(self.rig.node, self.rig.uplink), mtu=1500
        )
        desired = composed(pods, settings=settings, node=NodeFacts(name="rig", uplinks=(uplink,))).desired
        assert self.rig.node.call(lambda: asyncio.run(converge(settings, desired))) == []

    @contextlib.contextmanager
    def sending(self, names, *, is_download, streams=1):
        """Yield a function that returns the bytes of each pod's bulk TCP."""
        wire = self.rig.wire
        with BulkFlows() as flows:
            ports = {
                name: flows.open(
                    self.rig.pod(name), wire, wire.address, streams=streams, is_download=is_download
                )
                for name in names
            }
            flows.start()
            pause(2)

            def received():
                by_port = flows.received()
                return {name: by_port[port] for name, port in ports.items()}

            yield received


async def converge(settings, desired):
    """Apply a plan, and return what fails or is still planned afterwards."""
    (backend,), _findings = build_backends(settings, settings.backends)
    try:
        await backend.probe()
        result = await backend.apply(backend.plan(desired, await backend.observe()))
        left = backend.plan(desired, await backend.observe()).operations
        return [failure.message for failure in result.failures] + [
            f"{step.subject}: {step.detail}" for step in left
        ]
    finally:
        await backend.close()


@pytest.fixture(scope="module", params=datapaths("tc", "ebpf"))
def node(request):
    with backend_sections(request.param) as sections, Rig(tuple(NAMESPACES)) as rig:
        yield Node(rig, sections)


def open_in(namespace, path):
    with namespace.entered():
        return Path(path).open(encoding="ascii")


def limited(bps=LIMIT_BPS):
    return about(bps, burst_bytes=GSO_BYTES)


def assert_for_four_seconds(received, expected):
    assert_rates(received, expected, windows=1, window_s=4)


@both_directions
def test_one_pod_gets_all_of_its_own_namespaces_limit_which_changes_live(node, is_download):
    node.apply()
    with node.sending(["ci0", "other"], is_download=is_download) as received:
        assert_for_four_seconds(received, {"ci0": limited(), "other": limited()})
        node.apply(limit="20M")
        pause(1)
        assert_for_four_seconds(received, {"ci0": limited(20 * M), "other": limited(20 * M)})


@both_directions
def test_fifty_pods_stay_within_the_limit_together(node, is_download):
    """Count on the devices. With windows of a few packets, TCP delivers its data in bursts that are seconds apart."""
    rig = node.rig
    devices = [rig.pod(name).link for name in CROWD] if is_download else [rig.uplink]
    node.apply()
    with (
        node.sending(CROWD, is_download=is_download),
        open_in(rig.node, "/proc/thread-self/net/dev") as table,
    ):

        def sent():
            table.seek(0)
            rows = (line.replace(":", " ").split() for line in table.read().splitlines()[2:])
            return {"all": sum(int(row[9]) for row in rows if row[0] in devices)}

        pause(3)  # the first windows of fifty connections take most of a second, and their recovery longer
        assert_for_four_seconds(sent, {"all": limited()})


@both_directions
def test_pods_share_about_equally_whatever_their_number_of_flows(node, is_download):
    node.apply()
    with (
        node.sending(CROWD[:1], is_download=is_download, streams=8) as many,
        node.sending(CROWD[1:4], is_download=is_download) as single,
    ):
        expected = dict.fromkeys(CROWD[:4], about(LIMIT_BPS / 4, 0.3)) | {tuple(CROWD[:4]): limited()}
        assert_for_four_seconds(lambda: many() | single(), expected)


@both_directions
@pytest.mark.parametrize("limit_bps", [30 * M, 300 * M], ids=["split", "whole"])
def test_the_size_of_its_gso_packets_does_not_decide_a_pods_share(node, is_download, limit_bps):
    """TCP sends larger packets on one fast flow than on sixteen slow ones."""
    node.apply(limit=f"{limit_bps // M}M")
    many, *single = names = CROWD[-4:]
    with (
        node.sending([many], is_download=is_download, streams=16) as from_many,
        node.sending(single, is_download=is_download) as from_single,
    ):
        expected = dict.fromkeys(names, about(limit_bps / 4, 0.3)) | {tuple(names): limited(limit_bps)}
        assert_for_four_seconds(lambda: from_many() | from_single(), expected)


@both_directions
def test_a_light_pod_does_not_wait_behind_a_greedy_one(node, is_download):
    """The greedy pod's own packets wait 20 ms with tc, and 100 ms with ebpf."""
    node.apply()
    light = node.rig.pod("ci1")
    with (
        node.sending(["ci0"], is_download=is_download, streams=8),
        thin_flow(node.rig.wire, light, light.address, HEARTBEAT) as ask,
    ):
        assert ask(3).result().percentile_s(90) < 0.005


def test_a_flood_leaves_the_other_pod_its_share(node):
    node.apply()
    with Traffic(node.rig) as traffic, node.sending(["ci1"], is_download=False) as received:
        traffic.udp("ci0", Datagrams(rate_bps=3 * LIMIT_BPS, payload=1400, segments=1)).start()
        pause(1)
        assert_for_four_seconds(received, {"ci1": at_least(0.7 * LIMIT_BPS / 2)})


def test_a_pods_own_limit_still_applies_and_the_other_takes_the_rest(node):
    node.apply(annotations={"koordinator.sh/egress-bandwidth": "2M"})
    with node.sending(CROWD[:2], is_download=False) as received:
        assert_for_four_seconds(received, {"ci0": limited(2 * M), ("ci0", "ci1"): limited()})


def rule(action, value):
    item = {"matchs": [{"type": "port", "expr": ">=1"}], "actions": [{"action": action, "value": value}]}
    return {"koordinator.sh/qos-config": {"egress": [item]}}


@pytest.mark.parametrize(
    "annotations",
    [
        {"koordinator.sh/egress-bandwidth": "8M", "netqos.koordinator.sh/egress-burst": "100M"},
        rule("bandwidth_min", "1G"),
        rule("qos-class", "l1"),
    ],
    ids=["burst", "minimum", "level"],
)
@pytest.mark.real_clock  # in virtual time, the kernel does not refill the memory for the map of rules
def test_nothing_that_a_pod_asks_for_lifts_the_limit(node, annotations):
    node.apply(annotations=annotations)
    with node.sending(CROWD[:2], is_download=False) as received:
        assert_for_four_seconds(received, {("ci0", "ci1"): limited()})
