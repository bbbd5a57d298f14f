"""ebpf-program and ebpf-packet-cost: the CPU time of the packet path."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from bench.harness.ebpf_node import PODS, START_S, M, Setting, best_mode, running_node
from bench.harness.figures import Figure, at_most, number
from bench.harness.options import Options
from netqos.model.levels import Direction, Level
from netqos.model.rules import IpMatch, PortMatch, PortRange
from netqos.rig.analysis import median
from netqos.rig.daemon import Daemon
from netqos.rig.namespaces import scratch_folder
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.values import FIRST_SLOT, SLOTS, Mode, Policy, SlotRule, Uplink
from testbed.bpf import programs
from testbed.bpf.programs import LOOPBACK, G

_REPEAT = 200_000
_TURNS = 5
_PACKETS = 5000
_PORT = 7400
_PATHS = {Direction.TX: "pod_to_wire", Direction.RX: "wire_to_pod"}


def ebpf_program(options: Options) -> list[Figure]:
    """Run both programs of a direction with BPF_PROG_TEST_RUN, on 1, 2, 4 and so on up to all CPUs.

    All CPUs send for the same limited pod in the same level, which is the worst case for shared clocks.
    """
    cpus = sorted(os.sched_getaffinity(0))
    counts = sorted({min(2**power, len(cpus)) for power in range(len(cpus).bit_length() + 1)})
    with scratch_folder("bpf") as folder:
        datapath = Datapath.open(None, object_file=programs.compiled("whole_path.bpf.c", folder))
    with datapath:
        _fill(datapath)
        figures = [
            _program(datapath, direction, cpus[:count], options)
            for direction in Direction
            for count in counts
        ]
        ports = [PortMatch(ranges=(PortRange(low=n, high=n),)) for n in range(17, 1, -1)]
        rules = [SlotRule(matches=(IpMatch(networks=("10.9.0.0/16",)), port_match)) for port_match in ports]
        datapath.set_rules(FIRST_SLOT, Direction.TX, rules)
        figures.append(_program(datapath, Direction.TX, cpus[:1], options, extra="16 rules"))
        return [*figures, _read_time(datapath, options)]


def _fill(datapath: Datapath) -> None:
    """Use every slot, with rates so high that no packet waits."""
    datapath.uplinks.set(LOOPBACK, Uplink())
    for direction, mode in ((Direction.TX, Mode.EDT), (Direction.RX, Mode.HOLD)):
        datapath.set_policy(
            0, direction, Policy(mode=mode, total_bps=400 * G, levels=programs.bands(400 * G))
        )
    for offset, slot in enumerate(range(FIRST_SLOT, SLOTS)):
        datapath.set_slot(slot, programs.slot(Level.L1, 200 * G))
        datapath.devices.set(LOOPBACK + offset, slot)


def _program(
    datapath: Datapath, direction: Direction, cpus: Sequence[int], options: Options, *, extra: str = ""
) -> Figure:
    names = (_PATHS[direction], "nothing")
    turns = [[_run_on(datapath, name, cpus) for name in names] for _ in range(_TURNS * options.runs)]
    return Figure(
        bench="ebpf-program",
        what=f"{direction.pod_word}, 64-byte UDP, CPUs: {len(cpus)}" + (f", {extra}" if extra else ""),
        unit="ns",
        runs=tuple(full for full, _ in turns),
        target=at_most(200) if len(cpus) <= 2 and not extra else None,
        baseline=tuple(empty for _, empty in turns),
        baseline_name="empty program",
    )


def _run_on(datapath: Datapath, program: str, cpus: Sequence[int]) -> float:
    """Return the CPU time of one run, averaged over CPUs that run at the same time."""
    start = threading.Barrier(len(cpus))
    data = programs.frame(payload=64)

    def work(cpu: int) -> float:
        os.sched_setaffinity(0, {cpu})
        start.wait()
        began_ns = time.thread_time_ns()
        result = programs.run(datapath, program, data, repeat=_REPEAT)
        assert result.verdict == programs.PASS
        return (time.thread_time_ns() - began_ns) / _REPEAT

    with ThreadPoolExecutor(len(cpus)) as pool:
        return sum(pool.map(work, cpus)) / len(cpus)


def _read_time(datapath: Datapath, options: Options) -> Figure:
    data = programs.frame()
    slots = range(FIRST_SLOT, FIRST_SLOT + 110)  # netqosd uses the lowest free slots
    for slot in slots:
        datapath.devices.set(LOOPBACK, slot)
        for program in _PATHS.values():
            programs.run(datapath, program, data)
    runs = []
    for _ in range(_TURNS * options.runs):
        began_s = time.thread_time()
        datapath.counters(slots[-1])
        runs.append(1000 * (time.thread_time() - began_s))
    return Figure(
        bench="ebpf-program",
        what="reading the counters of 110 pods",
        unit="ms",
        runs=tuple(runs),
        target=at_most(2),
    )


def ebpf_packet_cost(options: Options) -> list[Figure]:
    """Measure the sender's CPU time that each backend adds to a 64-byte datagram, on three nodes in turn.

    On veth the sender does all the work up to the receiving socket. Under `./dev vm` a nanosecond is an instruction.
    """
    setting = Setting(total_bps=10_000 * M, limits_bps={"web": 5000 * M}, ingress=best_mode())
    with running_node(setting, hop=False) as node, _plain_rig() as with_tc, _plain_rig() as bare:
        daemon = Daemon(with_tc, setting.document(with_tc, node.pins, "tc") | {"backendOptions": {}})
        daemon.start(timeout_s=START_S)
        try:
            return [_added(direction, (node.rig, with_tc, bare), setting, options) for direction in Direction]
        finally:
            daemon.kill()


@contextlib.contextmanager
def _plain_rig() -> Iterator[Rig]:
    with Rig(pods=tuple(PODS), network=Network(families=(4,))) as rig:
        yield rig


def _added(direction: Direction, rigs: Sequence[Rig], setting: Setting, options: Options) -> Figure:
    turns = [[_send_ns(rig, direction) for rig in rigs] for _ in range(3 * _TURNS * options.runs)]
    ebpf_ns, tc_ns = (median([turn[i] - turn[2] for turn in turns]) for i in (0, 1))
    return Figure(
        bench="ebpf-packet-cost",
        what=f"{direction.pod_word} {setting.mode(direction).value}: CPU added to 64 bytes",
        unit="ns",
        runs=(ebpf_ns,),
        target=at_most(tc_ns / 2),
        baseline=(tc_ns,),
        baseline_name="tc backend",
        note=f"{number(median([turn[2] for turn in turns]))} ns without netqos, with a Python sender",
    )


def _send_ns(rig: Rig, direction: Direction) -> float:
    pod = rig.pod("web")
    wire = rig.wire
    sender, receiver = (pod, wire) if direction is Direction.TX else (wire, pod)
    with receiver.entered():
        sink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with sender.entered():
        source = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with sink, source:
        sink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        sink.bind((receiver.address, _PORT))
        source.connect((receiver.address, _PORT))
        data = bytes(64)
        began_ns = time.thread_time_ns()
        for _ in range(_PACKETS):
            source.send(data)
        return (time.thread_time_ns() - began_ns) / _PACKETS
