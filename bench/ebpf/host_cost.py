"""ebpf-host-cost: what the shaping of the host's ingress and of ipvlan and macvlan pods adds to each packet."""

from __future__ import annotations

import contextlib
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from bench.figures import Figure, at_most
from bench.options import Options
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import median
from netqos.rig.namespaces import scratch_folder
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.values import FIRST_SLOT, Downloads, Mode, Policy, Uplink
from testbed.bpf import programs
from testbed.bpf.programs import LOOPBACK, TCP, G
from testbed.environment import ROOT

_RELEASE = "03da3cfd"
_SOURCE = Path(__file__).with_name("host_cost.bpf.c")
_REPEAT = 50_000
_TURNS = 15
_CONNECTIONS = 50_000
_HOST, _SIBLING, _REMOTE = "10.0.0.1", "10.0.0.2", "10.9.9.9"
_FRAMES = {
    "pod_egress": programs.frame("10.0.0.3", _REMOTE, protocol=TCP),
    "pod_ingress": programs.frame(_REMOTE, "10.0.0.3", protocol=TCP),
    "host_egress": programs.frame(_HOST, _REMOTE, protocol=TCP, payload=0),
    "host_ingress": programs.frame(_REMOTE, _HOST, protocol=TCP, ports=(2, 1)),
}


def ebpf_host_cost(options: Options) -> list[Figure]:
    """Time TCP frames with BPF_PROG_TEST_RUN, in turns with the programs of the last release, which lacks all this."""
    with (
        scratch_folder("bpf") as folder,
        _loaded(_released_object(folder)) as released,
        _loaded(programs.compiled(_SOURCE, folder)) as current,
    ):

        def figure(case: str, program: str, *, connections: int = 1, data: bytes = b"") -> Figure:
            frame = data or _FRAMES[program]
            turns = [
                [_time_ns(one, program, frame, connections) for one in (current, released)]
                for _ in range(_TURNS * options.runs)
            ]
            baseline = tuple(old for _, old in turns)
            return Figure(
                bench="ebpf-host-cost",
                what=f"{case}: {program.replace('_', ' ')}",
                unit="ns",
                runs=tuple(new for new, _ in turns),
                target=at_most(1.1 * median(baseline)) if case == "unused" else None,
                baseline=baseline,
                baseline_name=_RELEASE,
            )

        figures = [figure("unused", program) for program in _FRAMES]
        current.uplinks.set(LOOPBACK, Uplink(has_flows=True))
        current.set_downloads(Downloads(level=Level.L1))
        figures += [figure("hostIngress", program) for program in _FRAMES]
        figures += [
            figure(f"hostIngress, {_CONNECTIONS} connections", program, connections=_CONNECTIONS)
            for program in ("host_egress", "host_ingress", "pod_ingress")
        ]
        current.uplinks.set(LOOPBACK, Uplink(has_flows=True, has_siblings=True))
        current.set_sibling(_SIBLING, FIRST_SLOT)
        to_sibling = programs.frame(_REMOTE, _SIBLING, protocol=TCP)
        return [
            *figures,
            figure("beside a macvlan pod", "pod_ingress"),
            figure("a macvlan pod's packet", "host_ingress", data=to_sibling),
        ]


def _released_object(folder: Path) -> Path:
    sources = subprocess.run(["git", "-C", ROOT, "archive", _RELEASE, "bpf"], capture_output=True, check=True)
    subprocess.run(["tar", "-x", "-C", folder], input=sources.stdout, check=True)
    subprocess.run([folder / "bpf/build", _SOURCE, folder / "released.o"], check=True)
    return folder / "released.o"


@contextlib.contextmanager
def _loaded(object_file: Path) -> Iterator[Datapath]:
    """Load programs with one limited pod, and rates so high that no packet waits."""
    with Datapath.open(None, object_file=object_file) as datapath:
        datapath.uplinks.set(LOOPBACK, Uplink())
        for direction, mode in ((Direction.TX, Mode.EDT), (Direction.RX, Mode.HOLD)):
            policy = Policy(mode=mode, total_bps=400 * G, levels=programs.bands(400 * G))
            datapath.set_policy(0, direction, policy)
        datapath.set_slot(FIRST_SLOT, programs.slot(Level.L1, 200 * G))
        datapath.devices.set(LOOPBACK, FIRST_SLOT)
        yield datapath


def _time_ns(datapath: Datapath, program: str, frame: bytes, connections: int) -> float:
    if program == "host_ingress":  # a connection that does not send is forgotten
        programs.run(datapath, "host_egress", _FRAMES["host_egress"], repeat=connections, mark=connections)
    began_ns = time.thread_time_ns()
    result = programs.run(datapath, program, frame, repeat=_REPEAT, mark=connections)
    assert result.verdict == programs.PASS
    return (time.thread_time_ns() - began_ns) / _REPEAT
