"""The ebpf backend puts fq on every queue, repairs it, and restores the earlier root qdisc."""

from __future__ import annotations

import contextlib
import json
import socket
from dataclasses import replace

import pytest
from pyroute2.ethtool.ioctl import IoctlEthtool

from netqos.model.desired import NOTHING
from netqos.model.levels import Direction, Level, PerDirection
from netqos.testing import states
from netqos.testing.harness import converge, expect_settled
from netqos_ebpf.kernel.datapath import Datapath
from tests.kernel.ebpf.host import NODE, Host

pytestmark = [pytest.mark.kernel("veth", "bpf", "fq")]


async def started(host, **options):
    backend = host.backend(**options)
    await backend.probe()
    return backend


def queues(host, device="up0"):
    return [line for line in host.tc(f"qdisc show dev {device}").splitlines() if "clsact" not in line]


async def test_every_queue_gets_fq_and_the_earlier_qdiscs_come_back_after_a_restart():
    with contextlib.closing(Host(queues=4)) as host:
        host.tc("qdisc add dev up0 root handle 7: mq")
        host.tc("qdisc add dev up0 parent 7:2 handle 8: fq_codel target 7ms")
        before = host.foreign()
        backend = await started(host)
        plan = await converge(backend, NODE)
        assert plan.modes == {Direction.TX: "edt", Direction.RX: "hold"}
        await expect_settled(backend, NODE)
        host.tc("qdisc replace dev up0 parent 4e53:3 pfifo_fast")
        assert not await backend.is_untouched()
        assert [operation.subject for operation in (await converge(backend, NODE)).operations] == [
            "fq on up0"
        ]
        assert sum("qdisc mq 4e53: root" in line for line in queues(host)) == 1
        assert sum("limit 20000p flow_limit 10000p" in line for line in queues(host)) == 4
        await converge(await started(host), NOTHING)
        assert sorted(host.foreign()[0].splitlines()) == sorted(before[0].splitlines())


async def test_single_queue_devices_get_a_root_fq_and_a_foreign_root_needs_takeover():
    with contextlib.closing(Host(ingress="edt")) as host:
        host.tc("qdisc add dev up0 root handle 9: tbf rate 1gbit burst 1mb latency 10ms")
        before = host.foreign()
        plan = await converge(await started(host), NODE)
        assert plan.modes == {Direction.TX: "police", Direction.RX: "edt"}
        backend = await started(host, takeover=["tbf"])
        await converge(backend, NODE)
        await expect_settled(backend, NODE)
        for device in ("up0", "pod10"):
            assert [line.split()[:4] for line in queues(host, device)] == [["qdisc", "fq", "4e53:", "root"]]
        await converge(backend, NOTHING)
        assert host.foreign() == before


async def test_queues_that_ethtool_adds_get_fq_at_the_next_drift_check():
    with contextlib.closing(Host(queues=4)) as host:
        set_tx_queues("up0", 2)
        backend = await started(host)
        await converge(backend, NODE)
        await expect_settled(backend, NODE)
        set_tx_queues("up0", 4)
        assert not await backend.is_untouched()
        await converge(backend, NODE)
        assert sum("limit 20000p" in line for line in queues(host)) == 4


def set_tx_queues(device, count):
    with contextlib.closing(IoctlEthtool(device)) as ethtool:
        channels = ethtool.get_channels()
        channels.tx_count = count
        ethtool.set_channels(channels)


async def test_the_drops_of_a_full_fq_are_reported():
    with contextlib.closing(Host()) as host:
        host.namespace.run(["ip", "address", "add", "192.0.2.1/24", "dev", "up0"])
        host.namespace.run(
            ["ip", "neighbour", "add", "192.0.2.2", "lladdr", "02:00:00:00:00:02", "dev", "up0"]
        )
        backend = await started(host)
        await converge(backend, NODE)
        await expect_settled(backend, NODE)
        host.tc("qdisc change dev up0 root fq limit 10 maxrate 8kbit")
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
            for _ in range(100):
                sender.sendto(bytes(1000), ("192.0.2.2", 9))
        plan = await converge(backend, NODE)
        assert [(finding.code, finding.subject) for finding in plan.findings] == [("ebpf-fq-drops", "up0")]


def devices_with_fq(host):
    return {name for name in host.pods if any("qdisc fq" in line for line in queues(host, name))}


def with_pods(*pods):
    return replace(NODE, pods=pods)


async def test_a_pods_device_has_fq_only_while_the_pod_is_limited_or_in_l2():
    addresses = [(f"10.88.0.{number}",) for number in (10, 11, 12)]
    web, api, batch = (
        states.pod(name, level, addresses=own, cgroup=None)
        for name, level, own in zip(("web", "api", "batch"), Level, addresses, strict=True)
    )
    with contextlib.closing(Host()) as host:
        before = host.foreign()
        backend = await started(host)
        await converge(backend, with_pods(web, api, batch))
        assert devices_with_fq(host) == {"pod12"}
        limited = replace(web, limits_bps=PerDirection(tx=None, rx=10_000_000))
        changed = with_pods(limited, api, replace(batch, level=Level.L1))
        await converge(backend, changed)
        await expect_settled(backend, changed)
        assert devices_with_fq(host) == {"pod10"}
        host.tc("qdisc replace dev pod10 root handle 1: tbf rate 1gbit burst 1mb latency 10ms")
        assert not (await converge(backend, changed)).findings
        with Datapath.existing(host.root) as datapath:
            assert (devices_with_fq(host), datapath.fq_devices()) == (set(), [])
        host.tc("qdisc del dev pod10 root")
        await converge(backend, changed)
        await converge(backend, NOTHING)
        assert host.foreign() == before


def reconcile_as_cilium(host):
    """Do what Cilium's bandwidth manager does to a device, and return whether it replaced the qdiscs."""
    root, *leaves = sorted(
        json.loads(host.tc("-json qdisc show dev up0")), key=lambda qdisc: not qdisc.get("root")
    )
    wanted = {"buckets": 32768, "horizon": 2_000_000}
    leaves = [leaf for leaf in leaves if leaf["kind"] != "clsact"]
    if root["kind"] == "mq" and all(wanted.items() <= leaf["options"].items() for leaf in leaves):
        return False
    host.tc("qdisc replace dev up0 root handle 8001: pfifo")
    host.tc("qdisc replace dev up0 root handle 8002: mq")
    for queue in (1, 2):
        host.tc(f"qdisc replace dev up0 parent 8002:{queue} fq horizon 2s buckets 32768")
    return True


async def test_only_the_limits_of_ciliums_fq_change_so_that_neither_undoes_the_other():
    with contextlib.closing(Host(queues=2)) as host:
        backend = await started(host)
        await converge(backend, NODE)
        assert reconcile_as_cilium(host)
        before = queues(host)
        plan = await converge(backend, NODE)
        assert (plan.modes[Direction.TX], plan.findings) == ("edt", ())
        raised = [
            line.replace("limit 10000p flow_limit 100p", "limit 20000p flow_limit 10000p").replace(
                "orphan_mask 1023", "orphan_mask 65535"
            )
            for line in before
        ]
        assert queues(host) == raised != before
        assert not reconcile_as_cilium(host)
        await expect_settled(backend, NODE)
        await converge(await started(host), NOTHING)
        assert queues(host) == before


@pytest.mark.parametrize("is_upgraded", [True, False])
async def test_limits_that_an_earlier_release_raised_are_restored(is_upgraded):
    with contextlib.closing(Host(queues=2)) as host:
        reconcile_as_cilium(host)
        before = queues(host)
        for qdisc in json.loads(host.tc("-json qdisc show dev up0")):
            if qdisc["kind"] == "fq":
                host.tc(f"qdisc change dev up0 parent {qdisc['parent']} fq limit 20000 flow_limit 10000")
        host.state.save("fq-limits-root-up0", {"limit": 10000, "flow_limit": 100})
        if is_upgraded:
            await converge(await started(host), NODE)
            assert sum("orphan_mask 65535" in line for line in queues(host)) == 2
        await converge(await started(host), NOTHING)
        assert queues(host) == before
