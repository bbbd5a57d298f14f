"""The node's original state can be restored, at whichever write a daemon is killed."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any
from unittest import mock

import pytest

from netqos.backend import Backend
from netqos.linux.netlink import NetlinkSocket
from netqos.linux.nftables import Nftables
from netqos.model.desired import NOTHING, DesiredState
from netqos.model.levels import PerDirection
from netqos.model.rules import PortMatch, PortRange, Rule
from netqos.testing import states
from netqos.testing.filehosts import MemoryState
from netqos.testing.harness import converge
from netqos.testing.states import M
from testbed.namespaces.ruleset import without_flows
from testbed.namespaces.tc_host import UPLINK, UPLINK_INDEX, UplinkHost, make_backend

pytestmark = pytest.mark.kernel("veth", "htb", "u32", "nft", "nft-fib", "nft-socket")

DESIRED = states.node(uplinks=(UPLINK,))
OPTIONS = {"takeover": ["tbf", "pfifo", "bfifo", "prio", "fq_codel"]}
POD = (
    "link add pod0 type veth peer name eth0",
    "link set pod0 up",
    "link set eth0 up",
    "route add 10.88.0.10 dev pod0",
)
"""A pod of the desired state behind a device, whose ingress is redirected to the IFB."""

QUEUES = "numtxqueues 3 numrxqueues 3"

ROOTS = {
    "default": (),
    "pfifo_fast": ("qdisc add dev up0 root handle 9: pfifo_fast",),
    "tbf with a queue": (
        "qdisc add dev up0 root handle 77: tbf rate 123mbit burst 17kb latency 33ms",
        "qdisc add dev up0 parent 77:1 handle 78: pfifo limit 55",
    ),
    "mq": (
        "qdisc replace dev up0 root handle 100: mq",
        "qdisc replace dev up0 parent 100:2 handle 102: pfifo_fast",
        "qdisc replace dev up0 parent 100:3 handle 103: pfifo limit 66",
    ),
    "prio": ("qdisc add dev up0 root handle 6: prio bands 4",),
    "fq_codel": ("qdisc add dev up0 root handle 5: fq_codel flows 64 limit 500 ce_threshold 300us",),
    "fq": ("qdisc add dev up0 root handle 4: fq limit 700 buckets 64 maxrate 2gbit horizon 2s",),
}
SHAPES = ("default", "tbf with a queue", "mq")
"""One root for each sequence of writes. The others differ only in the options that are saved."""
FEATURES = {"tbf with a queue": "tbf", "prio": "prio", "fq_codel": "fq_codel", "fq": "fq"}


class Killed(BaseException):
    """Simulates kill -9: nothing catches it, and nothing is cleaned up."""


class Killer:
    """Raises `Killed` after a number of writes to the kernel or the state directory. A batch is one atomic write."""

    def __init__(self, after: int) -> None:
        self._left = after

    def _guard(self, method: Callable[..., Any]) -> Callable[..., Any]:
        def guarded(*arguments: Any, **named: Any) -> Any:
            if self._left == 0:
                raise Killed
            self._left -= 1
            return method(*arguments, **named)

        return guarded

    @contextlib.contextmanager
    def armed(self) -> Iterator[None]:
        places = [(NetlinkSocket, "write"), (NetlinkSocket, "transact"), (Nftables, "run")]
        places += [(MemoryState, "save"), (MemoryState, "delete")]
        with contextlib.ExitStack() as stack:
            for owner, name in places:
                stack.enter_context(mock.patch.object(owner, name, self._guard(getattr(owner, name))))
            yield


async def killed(backend: Backend, desired: DesiredState, after: int) -> bool:
    """Apply a plan with a kill after some writes. Return False if the plan finished first."""
    plan = backend.plan(desired, await backend.observe())
    try:
        with Killer(after).armed():
            await backend.apply(plan)
    except Killed:
        return True
    return False


def on_roots(names):
    roots = [
        pytest.param(name, marks=pytest.mark.kernel(FEATURES[name])) if name in FEATURES else name
        for name in names
    ]
    return pytest.mark.parametrize("host", roots, indirect=True)


@pytest.fixture
def host(request: pytest.FixtureRequest) -> Iterator[UplinkHost]:
    made = UplinkHost()
    if request.param == "mq":
        made.namespace.run(["ip", "link", "del", "up0"])
        words = f"link add index {UPLINK_INDEX} name up0 {QUEUES} type veth peer name wire0 {QUEUES}"
        made.namespace.run(["ip", *words.split()])
    for command in ROOTS[request.param]:
        made.namespace.run(["tc", *command.split()])
    for command in ("link set up0 up", *POD):
        made.namespace.run(["ip", *command.split()])
    yield made
    made.close()


def seen(host: UplinkHost) -> tuple[list[str], str]:
    """List the qdiscs without kernel-assigned numbers, the devices and the ruleset."""
    listed = host.namespace.run(["tc", "qdisc", "show"]).stdout
    lines = sorted(re.sub(r" refcnt \d+", "", line).strip() for line in listed.splitlines())
    names = host.namespace.run(["ip", "-br", "link"]).stdout.splitlines()
    return [*lines, *sorted(line.split()[0] for line in names)], without_flows(
        host.namespace.run(["nft", "list", "ruleset"]).stdout
    )


async def apply_state(host: UplinkHost, desired: DesiredState) -> None:
    """Converge with a new backend, then close it."""
    backend = make_backend(host.namespace, host.state, OPTIONS)
    try:
        for _ in range(2):
            await converge(backend, desired)
        assert not backend.plan(desired, await backend.observe())
    finally:
        backend.close_sync()


async def kill_within(host: UplinkHost, desired: DesiredState, after: int) -> bool:
    backend = make_backend(host.namespace, host.state, OPTIONS)
    try:
        return await killed(backend, desired, after)
    finally:
        backend.close_sync()


@on_roots([name for name in ROOTS if name not in SHAPES])
async def test_a_later_daemon_restores_the_options_of_a_root(host: UplinkHost) -> None:
    before = seen(host)
    await apply_state(host, DESIRED)
    assert "qdisc htb 4e51: dev up0 root" in "".join(seen(host)[0])
    await apply_state(host, NOTHING)
    assert (seen(host), host.state.documents) == (before, {})


@on_roots(SHAPES)
async def test_a_kill_during_takeover_still_allows_a_full_cleanup(
    host: UplinkHost,
) -> None:
    before = seen(host)
    after = 0
    while await kill_within(host, DESIRED, after):
        await apply_state(host, NOTHING)
        assert seen(host) == before, f"killed after {after} writes"
        after += 1
    assert after >= 6
    assert "netqos" in "".join(seen(host)[0]), "with ingress"
    await apply_state(host, NOTHING)
    assert (seen(host), host.state.documents) == (before, {})


@on_roots(SHAPES)
async def test_kills_during_takeover_and_cleanup_lose_nothing(
    host: UplinkHost,
) -> None:
    before = seen(host)
    after = 0
    while await kill_within(host, DESIRED, after):
        await apply_state(host, DESIRED)
        await kill_within(host, NOTHING, after)
        await apply_state(host, NOTHING)
        assert seen(host) == before, f"killed after {after} writes"
        after += 1
    assert after >= 6
    await apply_state(host, NOTHING)
    assert seen(host) == before


@on_roots(["default"])
async def test_a_kill_while_writing_rules_allows_both_completion_and_cleanup(
    host: UplinkHost,
) -> None:
    """The rules use sets. No set may outlive its rules, and no rule its class."""
    lists = PortMatch(ranges=tuple(PortRange(low=port, high=port) for port in range(80, 90, 2)))
    some = PerDirection(
        tx=(Rule(matches=(lists,), maximum_bps=8 * M), Rule(matches=(), dscp=10)),
        rx=(Rule(matches=(lists,), maximum_bps=9 * M),),
    )
    plain = DESIRED
    ruled = replace(plain, pods=tuple(replace(pod, rules=some) for pod in plain.pods))
    await apply_state(host, plain)
    before, after = seen(host), 0
    while await kill_within(host, ruled, after):
        await apply_state(host, ruled)
        assert "set s" in seen(host)[1]
        await kill_within(host, plain, after)
        await apply_state(host, plain)
        assert reported(seen(host)) == reported(before), f"killed after {after} writes"
        after += 1
    assert after >= 4
    await apply_state(host, NOTHING)


def reported(kernel_state: tuple[list[str], str]) -> tuple[list[str], list[str]]:
    """Leave out the leaves' minors, which change when a pod gets its first rule class."""
    qdiscs, ruleset = kernel_state
    return sorted(re.sub(r"\b[0-9a-f]+:[0-9a-f]*", "", line) for line in qdiscs), sorted(
        re.sub(r"4e5[12]:[0-9a-f]+", "", line) for line in ruleset.splitlines()
    )
