"""The ebpf backend puts fq on every queue, repairs it, and restores the earlier root qdisc."""

from __future__ import annotations

import contextlib
import json

import pytest

from netqos.model.desired import NOTHING
from netqos.model.levels import Direction
from netqos.testing.harness import converge, expect_settled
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
        assert [one.subject for one in (await converge(backend, NODE)).operations] == ["fq on up0"]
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


def reconcile_as_cilium(host):
    """Do what Cilium's bandwidth manager does to a device, and return whether it replaced the qdiscs."""
    root, *leaves = sorted(
        json.loads(host.tc("-json qdisc show dev up0")), key=lambda one: not one.get("root")
    )
    wanted = {"buckets": 32768, "horizon": 2_000_000}
    leaves = [one for one in leaves if one["kind"] != "clsact"]
    if root["kind"] == "mq" and all(wanted.items() <= one["options"].items() for one in leaves):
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
