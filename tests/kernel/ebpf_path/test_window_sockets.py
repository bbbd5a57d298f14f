"""Which sockets the window programs read when they adopt a connection."""

import asyncio
import socket
import struct
import time

import pytest

from netqos.host.evidence.origins import Origin
from netqos.host.pod_programs import U32
from netqos.host.windows.programs import Membership
from netqos.linux.ebpf.syscall import Map
from netqos.model.windows import Group
from testbed.bpf.node import ifindex
from testbed.bpf.programs import ACK, compiled
from testbed.bpf.windows import RunnablePrograms
from testbed.namespaces.checked_download import checked_download
from testbed.waiting import wait_until

pytestmark = pytest.mark.real_clock


def raw_socket(namespace):
    with namespace.entered():
        return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)


def segment(source_port, target_port):
    """Build a segment with data. It lacks its checksum, so the receiver's TCP sends no reset."""
    return struct.pack("!HHIIBBH4x", source_port, target_port, 1, 1, 5 << 4, ACK, 1000) + b"data"


def test_a_raw_socket_with_the_protocol_number_of_tcp_is_not_taken_for_a_tcp_socket(
    rig, tmp_path, monkeypatch
):
    monkeypatch.setattr(RunnablePrograms, "ADOPTING_OBJECT_FILE", compiled("socket_types.bpf.c", tmp_path))
    pod = rig.pod("web")
    rig.node.run(["tc", "qdisc", "add", "dev", pod.link, "clsact"])
    device = ifindex(rig.node, pod.link)
    origins = {ifindex(rig.node, rig.uplink): Origin.UPLINK}
    with (
        checked_download(pod, rig.wire, rig.wire.address) as download,
        raw_socket(pod) as in_pod,
        raw_socket(rig.wire) as outside,
        rig.node.entered(),
        asyncio.Runner() as runner,
    ):
        programs = RunnablePrograms(time.monotonic)
        try:
            programs.set_groups({device: Membership(Group.L2)})
            runner.run(programs.watch({device}, origins))
            assert programs.can_adopt
            connections = Map(programs.descriptors["nq_connections"])
            types = Map(programs.descriptors["socket_types"])
            download.window_after()
            outside.sendto(segment(443, 4000), (pod.address, 0))
            wait_until(lambda: len(list(connections.items())) == 2)
            in_pod.sendto(segment(4000, 443), (rig.wire.address, 0))
            wait_until(lambda: outside.recv(100).endswith(segment(4000, 443)))
            assert [U32.unpack(key)[0] for key, _ in types.items()] == [socket.SOCK_STREAM]
        finally:
            runner.run(programs.unload())
            programs.close()
