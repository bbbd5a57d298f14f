"""The original root qdisc: replaced or left alone, saved, and restored."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest

from netqos.backend.saved_roots import document_name
from netqos.model.desired import NOTHING, DesiredPod
from netqos.model.levels import Direction
from netqos.model.plan import Verb
from netqos.testing import states
from netqos.testing.filehosts import MemoryState
from netqos.testing.harness import converge
from netqos.testing.states import M
from testbed.namespaces.tc_host import UPLINK, UPLINK_INDEX, UplinkHost, make_backend, only

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket", "tbf")

DESIRED = only(states.node(uplinks=(UPLINK,)), Direction.TX)
TBF = "root handle 77: tbf rate 123mbit burst 17kb latency 33ms"
HTB = "root handle 7: htb default 1"


@pytest.fixture
def host() -> Iterator[UplinkHost]:
    made = UplinkHost()
    yield made
    made.close()


def tc(host: UplinkHost, *commands: str) -> None:
    for command in commands:
        host.namespace.run(["tc", *command.split()])


def qdiscs(host: UplinkHost) -> list[str]:
    """List the uplink's qdiscs, without counters and kernel-assigned numbers."""
    listed = host.namespace.run(["tc", "qdisc", "show", "dev", "up0"]).stdout
    return sorted(re.sub(r" refcnt \d+", "", line).strip() for line in listed.splitlines())


def roots(host: UplinkHost) -> dict[str, object]:
    """Return the saved root qdisc documents."""
    return {name: document for name, document in host.state.documents.items() if name.startswith("root-")}


async def there_and_back(host: UplinkHost, options: dict[str, object] | None = None) -> None:
    """Take over with one backend and clean up with another."""
    shaper = make_backend(host.namespace, host.state, options)
    await converge(shaper, DESIRED)
    assert any("htb 4e51:" in line for line in qdiscs(host))
    shaper.close_sync()
    cleaner = make_backend(host.namespace, host.state, options)
    await converge(cleaner, NOTHING)
    cleaner.close_sync()


async def test_the_kernels_default_is_restored(host: UplinkHost) -> None:
    before = qdiscs(host)
    await there_and_back(host)
    assert qdiscs(host) == before
    assert host.state.documents == {}
    assert host.namespace.run(["nft", "list", "ruleset"]).stdout == ""


async def test_a_foreign_classful_root_is_left_alone_with_a_finding(host: UplinkHost) -> None:
    tc(host, f"qdisc add dev up0 {HTB}", "class add dev up0 parent 7: classid 7:1 htb rate 50mbit")
    before = qdiscs(host)
    backend = host.backend()
    plan = backend.plan(DESIRED, await backend.observe())
    assert not plan
    (finding,) = [
        listed_finding for listed_finding in plan.findings if listed_finding.code == "foreign-root-qdisc"
    ]
    assert "htb 7:" in finding.message
    assert "takeover: [htb]" in finding.hint
    assert qdiscs(host) == before
    assert host.namespace.run(["nft", "list", "ruleset"]).stdout == ""


async def test_the_tree_is_created_once_the_foreign_root_is_gone(host: UplinkHost) -> None:
    tc(host, f"qdisc add dev up0 {TBF}")
    backend = host.backend()
    assert not backend.plan(DESIRED, await backend.observe())
    assert await backend.is_untouched()
    tc(host, "qdisc del dev up0 root")
    assert not await backend.is_untouched()
    await converge(backend, DESIRED)
    assert any("htb 4e51:" in line for line in qdiscs(host))


@pytest.mark.parametrize(
    "root",
    [
        TBF,
        "root handle 8: pfifo limit 77",
        "root handle 8: bfifo limit 77777",
        "root handle 9: pfifo_fast",
    ],
)
async def test_an_allowed_root_is_replaced_and_restored_with_its_options(host: UplinkHost, root: str) -> None:
    tc(host, f"qdisc add dev up0 {root}")
    before = qdiscs(host)
    await there_and_back(host, {"takeover": ["tbf", "pfifo", "bfifo"]})
    assert qdiscs(host) == before
    assert host.state.documents == {}


async def test_the_original_root_is_saved_first_and_never_overwritten(
    host: UplinkHost,
) -> None:
    """A crash between the two steps is harmless, and so is a start on an existing managed tree."""
    tc(host, f"qdisc add dev up0 {TBF}")
    first = make_backend(host.namespace, host.state, {"takeover": ["tbf"]})
    plan = first.plan(DESIRED, await first.observe())
    root = next(operation for operation in plan.operations if operation.subject == "root qdisc of up0")
    assert "instead of tbf 77:" in root.detail
    assert (await first.apply(plan)).ok
    kept = roots(host)
    again = make_backend(host.namespace, host.state, {"takeover": ["tbf"]})
    await converge(again, states.with_pods(DESIRED, states.pod("ns/new", addresses=("10.88.0.77",))))
    assert roots(host) == kept
    for backend in (first, again):
        backend.close_sync()


async def test_a_foreign_root_of_a_default_kind_is_replaced_again(host: UplinkHost) -> None:
    backend = host.backend()
    await converge(backend, DESIRED)
    tc(host, "qdisc replace dev up0 root handle 9: pfifo_fast")
    assert not await backend.is_untouched()
    await converge(backend, DESIRED)
    assert any("htb 4e51:" in line for line in qdiscs(host))
    await converge(backend, NOTHING)
    assert [line.split()[:3] for line in qdiscs(host)] == [["qdisc", "pfifo_fast", "9:"]]


async def test_a_root_that_changed_between_plan_and_apply_is_not_destroyed(host: UplinkHost) -> None:
    backend = host.backend()
    plan = backend.plan(DESIRED, await backend.observe())
    tc(host, f"qdisc add dev up0 {TBF}")
    before = qdiscs(host)
    result = await backend.apply(plan)
    assert "Retryable" in {failure.code for failure in result.failures}
    assert {failure.code for failure in result.failures} == {"Retryable", "skipped"}
    assert qdiscs(host) == before


async def test_without_the_state_directory_the_default_is_restored(host: UplinkHost) -> None:
    tc(host, f"qdisc add dev up0 {TBF}")
    shaper = make_backend(host.namespace, host.state, {"takeover": ["tbf"]})
    await converge(shaper, DESIRED)
    shaper.close_sync()
    cleaner = make_backend(host.namespace, MemoryState())
    await converge(cleaner, NOTHING)
    cleaner.close_sync()
    assert [line.split()[:2] for line in qdiscs(host)] == [["qdisc", "noqueue"]]


@pytest.mark.parametrize(
    "document", [None, 7, {}, {"kind": "tbf"}, {"kind": "tbf", "handle": 1, "options": "xy"}]
)
async def test_a_damaged_document_does_not_prevent_cleanup(host: UplinkHost, document: object) -> None:
    await converge(host.backend(), DESIRED)
    host.state.documents["root-up0"] = document
    await converge(host.backend(), NOTHING)
    assert [line.split()[:2] for line in qdiscs(host)] == [["qdisc", "noqueue"]]


async def test_a_root_that_cannot_be_restored_gives_the_default_and_a_failure(
    host: UplinkHost,
) -> None:
    await converge(host.backend(), DESIRED)
    host.state.documents["root-up0"] = {"kind": "nosuch", "handle": 0x10000, "options": "", "children": []}
    backend = host.backend()
    result = await backend.apply(backend.plan(NOTHING, await backend.observe()))
    assert [failure.operation.subject for failure in result.failures] == ["root qdisc of up0"]
    assert [line.split()[:2] for line in qdiscs(host)] == [["qdisc", "noqueue"]]


async def test_a_managed_root_with_another_default_class_is_recreated_once_synced(host: UplinkHost) -> None:
    tc(
        host,
        "qdisc add dev up0 root handle 4e51: htb default 1f",
        "class add dev up0 parent 4e51: classid 4e51:1f htb rate 50mbit",
    )
    backend = host.backend()
    waiting = backend.plan(states.incomplete(DESIRED), await backend.observe())
    assert [finding.code for finding in waiting.findings if finding.code == "wrong-default-class"]
    assert not [operation for operation in waiting.operations if "up0" in operation.subject]
    plan = await converge(backend, DESIRED)
    assert [operation.verb for operation in plan.operations if operation.subject == "root qdisc of up0"] == [
        Verb.CHANGE
    ]
    observed = await backend.observe()
    assert not backend.plan(DESIRED, observed)
    assert not [
        finding
        for finding in backend.plan(DESIRED, observed).findings
        if finding.code == "wrong-default-class"
    ]


async def test_a_former_uplink_is_restored(host: UplinkHost) -> None:
    backend = host.backend()
    await converge(backend, DESIRED)
    with host.namespace.entered():
        other = socket.if_nametoindex("wire0")
    moved = replace(DESIRED, uplinks=(states.uplink("wire0", index=other),))
    await converge(backend, moved)
    assert [line.split()[:2] for line in qdiscs(host)] == [["qdisc", "noqueue"]]
    assert "htb 4e51:" in host.namespace.run(["tc", "qdisc", "show", "dev", "wire0"]).stdout
    assert set((await backend.observe()).names.values()) == {"wire0"}


async def test_off_and_without_limits_there_is_no_managed_qdisc(host: UplinkHost) -> None:
    backend = host.backend()
    await converge(backend, DESIRED)
    only_limits = states.switched_off(DESIRED)
    await converge(backend, only_limits)
    assert any("htb 4e51:" in line for line in qdiscs(host))
    unlimited = states.with_pods(only_limits, *(replace_limits(pod) for pod in only_limits.pods))
    await converge(backend, unlimited)
    assert [line.split()[:2] for line in qdiscs(host)] == [["qdisc", "noqueue"]]


def replace_limits(pod: DesiredPod) -> DesiredPod:
    """An ingress limit needs no egress tree."""
    return replace(pod, limits_bps=replace(pod.limits_bps, tx=None, rx=5 * M))


MULTIQUEUE = "numtxqueues 3 numrxqueues 3"


@pytest.fixture
def multiqueue() -> Iterator[UplinkHost]:
    made = UplinkHost()
    made.namespace.run(["ip", "link", "del", "up0"])
    words = f"link add index {UPLINK_INDEX} name up0 {MULTIQUEUE} type veth peer name wire0 {MULTIQUEUE}"
    made.namespace.run(["ip", *words.split()])
    yield made
    made.close()


async def test_mq_is_restored_with_its_children(multiqueue: UplinkHost) -> None:
    tc(
        multiqueue,
        "qdisc replace dev up0 root handle 100: mq",
        "qdisc replace dev up0 parent 100:2 handle 102: pfifo_fast",
    )
    multiqueue.namespace.run(["ip", "link", "set", "up0", "up"])
    before = qdiscs(multiqueue)
    assert len([line for line in before if "mq" in line or "parent 100:" in line]) >= 2
    await there_and_back(multiqueue)
    assert qdiscs(multiqueue) == before


async def test_mq_with_a_foreign_leaf_is_left_alone(multiqueue: UplinkHost) -> None:
    tc(
        multiqueue,
        "qdisc replace dev up0 root handle 100: mq",
        "qdisc replace dev up0 parent 100:2 handle 102: tbf rate 5mbit burst 10kb latency 10ms",
    )
    backend = multiqueue.backend()
    plan = backend.plan(DESIRED, await backend.observe())
    assert not plan
    assert [finding.code for finding in plan.findings if finding.subject == "up0"] == ["foreign-root-qdisc"]


async def test_an_emptied_state_directory_is_filled_again(host: UplinkHost) -> None:
    tc(host, f"qdisc add dev up0 {TBF}")
    before = qdiscs(host)
    backend = make_backend(host.namespace, host.state, {"takeover": ["tbf"]})
    await converge(backend, DESIRED)
    await backend.observe()
    kept = roots(host)
    host.state.documents.clear()
    assert await backend.is_untouched()
    assert roots(host) == kept
    backend.close_sync()
    cleaner = make_backend(host.namespace, host.state)
    await converge(cleaner, NOTHING)
    cleaner.close_sync()
    assert qdiscs(host) == before


async def test_the_saved_root_follows_a_renamed_device(host: UplinkHost) -> None:
    tc(host, f"qdisc add dev up0 {TBF}")
    backend = make_backend(host.namespace, host.state, {"takeover": ["tbf"]})
    await converge(backend, DESIRED)
    await backend.observe()
    host.namespace.run(["ip", "link", "set", "up0", "down"])
    host.namespace.run(["ip", "link", "set", "up0", "name", "enP2p1s0"])
    await backend.observe()
    assert list(roots(host)) == [document_name("enP2p1s0")]
    backend.close_sync()
    cleaner = make_backend(host.namespace, host.state)
    await converge(cleaner, NOTHING)
    cleaner.close_sync()
    assert "tbf 77: root" in host.namespace.run(["tc", "qdisc", "show", "dev", "enP2p1s0"]).stdout
    assert host.state.documents == {}
