"""A node behind a link with a long queue, with a service and a job."""

import contextlib

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document, running
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces import open_loop
from testbed.namespaces.hop_line import network_for
from testbed.namespaces.rack_lines import Line, add_rack_line

LEVELS = {"service": Level.L1, "job": Level.L2}


def serve(rig, seconds):
    demand = open_loop.Demand(direction=Direction.RX, rate_bps=M, sizes={open_loop.SMALL_BYTES: 1})
    with open_loop.serving(demand, [rig.pod("service")], rig.wire, seed=0, seconds=seconds) as service:
        return service.result().delays[open_loop.SMALL_BYTES]


@contextlib.contextmanager
def node(backend, total_bps, *, line_percent=102, round_trip_us=1000):
    """Provide a rig whose link has a queue of 40 ms, and its daemon."""
    line_bps = total_bps * line_percent // 100
    line = Line(kind="line", rate_bps=line_bps, round_trip_us=round_trip_us, buffer_bytes=total_bps // 200)
    with Rig(tuple(LEVELS), network=network_for(total_bps)) as rig, backend_sections(backend) as sections:
        add_rack_line(rig, line)
        node_settings = {"bandwidth": {"tx": total_bps, "rx": total_bps}, "hostIngress": "auto"}
        with running(rig, document(rig, LEVELS, node=node_settings, **sections)) as daemon:
            serve(rig, 3)
            yield rig, daemon
