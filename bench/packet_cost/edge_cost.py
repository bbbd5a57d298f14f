"""edge-cost: the CPU time that shaping the host's ingress and macvlan pods adds to a 64-byte datagram.

Several nodes take turns, and the sender's CPU time is measured as in `packet-cost`. The nodes run the previous
release and this version without these features, this version with them, and the same with 50,000 flows. One more
has `node.hostIngress: auto`, and carries TCP that is no pull.
"""

from __future__ import annotations

import contextlib
import os
import socket
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from bench.harness.figures import Figure, at_most, number
from bench.harness.options import Options, say
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import median
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.namespaces import scratch_folder
from netqos.rig.networks import Attachment, Network
from netqos.rig.node import Rig
from testbed.features import find
from testbed.releases import unpack

FLOWS = 50_000
_RELEASE = "a445c34c"
_VETH = "web"
_HOST = "job"
_MACVLAN = "direct"
_TITLES = {_VETH: "veth pod", _HOST: "host-network pod", _MACVLAN: "macvlan pod"}
_TURNS = 5
_PACKETS = 3000
_PORT = 7400
_START_S = 120


@dataclass(frozen=True, slots=True, kw_only=True)
class _Nodes:
    bare: Rig
    released: Rig
    unused: Rig
    used: Rig
    crowded: Rig
    auto: Rig
    base_auto: Rig | None


def backends() -> tuple[str, ...]:
    """Return the backends that can run here."""
    return ("tc", "ebpf") if find("bpf").is_present else ("tc",)


def edge_cost(options: Options) -> list[Figure]:
    """Measure each kind of pod in each direction, with each backend."""
    figures: list[Figure] = []
    for backend in options.chosen(backends()):
        with _nodes(backend, options.base) as nodes:
            for pod, title in _TITLES.items():
                say(f"edge-cost: {backend}, {title}")
                for direction in Direction:
                    figures += _figures(
                        f"{backend}, {title}, {direction.pod_word}", _turns(nodes, pod, direction, options)
                    )
            figures += (_auto_figure(backend, nodes, direction, options) for direction in Direction)
            if nodes.base_auto is not None:
                figures += _base_figures(backend, (nodes.auto, nodes.base_auto), options)
    return figures


def _base_figures(backend: str, rigs: tuple[Rig, Rig], options: Options) -> Iterator[Figure]:
    for direction in Direction:
        turns = [
            [rig.place(_VETH).call(_send_ns, rig, _VETH, direction) for rig in rigs]
            for _ in range(8 * _TURNS * options.runs)
        ]
        yield Figure(
            bench="edge-cost",
            what=f"{backend}, {_TITLES[_VETH]}, {direction.pod_word}: auto, more than {options.base}",
            unit="%",
            runs=(median([100 * (own_ns / base_ns - 1) for own_ns, base_ns in turns]),),
            target=at_most(5),
        )


def _auto_figure(backend: str, nodes: _Nodes, direction: Direction, options: Options) -> Figure:
    turns = [
        [_send_segments_ns(rig, direction) for rig in (nodes.auto, nodes.unused)]
        for _ in range(8 * _TURNS * options.runs)
    ]
    return Figure(
        bench="edge-cost",
        what=f"{backend}, the host's TCP on another port, {direction.pod_word}: auto, more than off",
        unit="ns",
        runs=(median([auto - off for auto, off in turns]),),
        target=at_most(500),
    )


def _turns(nodes: _Nodes, pod: str, direction: Direction, options: Options) -> dict[str, list[float]]:
    """Return each node's nanoseconds per packet in each turn."""
    rigs = {"bare": nodes.bare, "released": nodes.released, "unused": nodes.unused, "used": nodes.used}
    if pod == _HOST:
        rigs["crowded"] = nodes.crowded
    send_times_ns: dict[str, list[float]] = {name: [] for name in rigs}
    for _ in range(options.runs):
        if pod == _HOST:
            nodes.crowded.place(_HOST).call(_send_on_many_flows, nodes.crowded.wire.address)
        for _ in range(_TURNS):
            for name, rig in rigs.items():
                send_times_ns[name].append(rig.place(pod).call(_send_ns, rig, pod, direction))
    return send_times_ns


def _figures(what: str, turns: Mapping[str, list[float]]) -> Iterator[Figure]:
    def added(name: str, to: str) -> tuple[float, ...]:
        return tuple(turn_ns - other for turn_ns, other in zip(turns[name], turns[to], strict=True))

    released_ns = median(turns["released"])
    yield Figure(
        bench="edge-cost",
        what=f"{what}: neither feature in use, more than {_RELEASE}",
        unit="%",
        runs=tuple(100 * added_ns / released_ns for added_ns in added("unused", "released")),
        target=at_most(10),
        note=f"{number(released_ns)} ns with {_RELEASE}, {number(median(turns['bare']))} ns without netqos",
    )
    for name, title in (("used", "both in use"), ("crowded", f"both in use, {FLOWS:,} flows")):
        if name in turns:
            yield Figure(
                bench="edge-cost",
                what=f"{what}: {title}, more than neither",
                unit="ns",
                runs=added(name, "unused"),
            )


@contextlib.contextmanager
def _nodes(backend: str, base: str | None) -> Iterator[_Nodes]:
    with contextlib.ExitStack() as stack:
        release_env = unpack(_RELEASE, stack.enter_context(scratch_folder("release")))
        base_env = unpack(base, stack.enter_context(scratch_folder("base"))) if base else None

        def node(host_ingress: str = "off", *, env: Mapping[str, str] | None = None) -> Rig:
            rig = stack.enter_context(_rig())
            daemon = Daemon(
                rig, _document(rig, host_ingress) | stack.enter_context(backend_sections(backend))
            )
            daemon.start(timeout_s=_START_S, env=env)
            stack.callback(daemon.kill)
            return rig

        yield _Nodes(
            bare=stack.enter_context(_rig()),
            released=node(env=release_env),
            unused=node(),
            used=node("l1"),
            crowded=node("l1"),
            auto=node("auto"),
            base_auto=node("auto", env=base_env) if base else None,
        )


@contextlib.contextmanager
def _rig() -> Iterator[Rig]:
    with Rig(pods=(_VETH,), host_pods=(_HOST,), network=Network(families=(4,))) as rig:
        rig.add_pod(_MACVLAN, network=Network(attachment=Attachment.MACVLAN, families=(4,), resolves=True))
        yield rig


def _document(rig: Rig, host_ingress: str) -> Document:
    """Configure rates so high that no packet waits. The features are in use once a workload needs them."""
    limits = {direction.pod_word: "5G" for direction in Direction}
    node: Document = {"bandwidth": {direction.value: "10G" for direction in Direction}}
    return {
        "node": node | {"hostIngress": host_ingress},
        "policy": {"enable": True},
        "workloads": [
            workload(rig, name, Level.L1, limits=limits)
            for name in (_TITLES if host_ingress == "l1" else [_VETH])
        ],
    }


def _send_on_many_flows(address: str) -> None:
    """Fill the table. Its entries outlast the turns of one run."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for port in range(10_000, 10_000 + FLOWS):
            sender.sendto(b"", (address, port))


def _send_ns(rig: Rig, pod: str, direction: Direction) -> float:
    """Run in the pod's process, so that its socket has the pod's cgroup."""
    with rig.wire.entered():
        far = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with far, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as near:
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
        for sock, address in ((near, rig.place(pod).address), (far, rig.wire.address)):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            sock.bind((address, _PORT))
        near.connect(far.getsockname())
        far.connect(near.getsockname())
        near.send(b"")  # a flow of the host is learned when it sends
        far.settimeout(10)
        far.recv(1)
        far.settimeout(None)
        sender = near if direction is Direction.TX else far
        data = bytes(64)
        began_ns = time.thread_time_ns()
        for _ in range(_PACKETS):
            sender.send(data)
        return (time.thread_time_ns() - began_ns) / _PACKETS


def _send_segments_ns(rig: Rig, direction: Direction) -> float:
    """Return the time for each packet of a TCP connection of the host, in which every segment is acknowledged."""
    with rig.wire.entered():
        listener = socket.create_server((rig.wire.address, 0))
    with rig.node.entered():
        near = socket.create_connection(listener.getsockname())
    with listener, near, listener.accept()[0] as far:
        sender, receiver = (near, far) if direction is Direction.TX else (far, near)
        sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        began_ns = time.thread_time_ns()
        data = bytes(64)
        for _ in range(_PACKETS):
            receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
            sender.send(data)
            receiver.recv(len(data))
        return (time.thread_time_ns() - began_ns) / (2 * _PACKETS)
