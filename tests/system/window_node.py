"""A node with a service and two batch pods, on which tests read the windows that real senders are offered."""

import contextlib
import socket
import struct

import pytest

from netqos.model.levels import Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import document
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.namespaces.checked_download import checked_download
from testbed.namespaces.thin_flows import HEARTBEAT, thin_flow
from testbed.setups.confined import RIGHTS, ConfinedDaemon
from testbed.waiting import wait_until
from tests.system.edgenode import datapaths

LEVELS = {"service": Level.L1, "job": Level.L2, "other": Level.L2}
LOW_BYTES = 40_000
"""The bound is about 8 kB at this total, and a socket offers at least 64 kB."""
CHART_RIGHTS = RIGHTS["ebpf"]
on_both = pytest.mark.parametrize("backend", datapaths("tc", "ebpf"))
on_both_hooks = pytest.mark.parametrize(
    "hook", [pytest.param("tcx", marks=pytest.mark.kernel("tcx")), "clsact"]
)


@contextlib.contextmanager
def daemon_on(rig, backend, hook="tcx", *, rights="", options=None, levels=LEVELS, **more):
    """Provide a daemon that has not been started, while the service is active. `options` are the ebpf backend's."""
    with backend_sections(backend) as sections:
        if backend == "ebpf":
            sections["backendOptions"]["ebpf"] |= {
                "attach": "auto" if hook == "tcx" else hook,
                **(options or {}),
            }
        settings = document(rig, levels, node={"bandwidth": {"tx": "30M", "rx": "30M"}}, **sections, **more)
        daemon = ConfinedDaemon(rig, settings)
        daemon.rights, daemon.hook, daemon.settings = rights or RIGHTS[backend], hook, settings
        with thin_flow(rig.pod("service"), rig.wire, rig.wire.address, HEARTBEAT) as ask:
            daemon.service = ask(170)
            yield daemon


@contextlib.contextmanager
def node(backend="tc", hook="tcx", *, network=None, **settings):
    with (
        Rig(tuple(LEVELS), network=network or Network(hop=True)) as rig,
        daemon_on(rig, backend, hook, **settings) as daemon,
    ):
        daemon.start(timeout_s=120)
        yield rig, daemon


def filters(rig, pod="job"):
    shown = [["tc", "filter", "show", "dev", rig.pod(pod).link, hook] for hook in ("ingress", "egress")]
    return "".join(rig.node.run(command).stdout for command in shown)


def window_of(pod, peer, address, **options):
    with checked_download(pod, peer, address, **options) as download:
        return download.window_after()


def expect_low_window(pod, peer, address, **options):
    wait_until(lambda: window_of(pod, peer, address, **options) < LOW_BYTES)


def wait_until_lowered(download):
    """Except for L2 and pulls, one sample is not enough: a reader that pauses gets a large window for 2 s."""
    wait_until(lambda: download.window_after() < LOW_BYTES)


@contextlib.contextmanager
def lowered_download(rig):
    """Provide a connection with a low window. The programs may not yet have been there for the first ones."""
    with contextlib.ExitStack() as stack:
        downloads = []

        def is_lowered():
            downloads.append(
                stack.enter_context(checked_download(rig.pod("job"), rig.wire, rig.wire.address))
            )
            return downloads[-1].window_after() < LOW_BYTES

        wait_until(is_lowered)
        yield downloads[-1]


def sign(end):
    """Set a TCP-MD5 key for all IPv4 peers, with TCP_MD5SIG_EXT."""
    end.setsockopt(socket.IPPROTO_TCP, 32, struct.pack("H126xBBH4x80s", socket.AF_INET, 1, 0, 3, b"key"))


def require_signatures():
    with socket.socket() as probe:
        try:
            sign(probe)
        except OSError:
            pytest.skip("the kernel lacks CONFIG_TCP_MD5SIG")


def windows_of(daemon, pod="job"):
    return daemon.client.get(f"/v1/explain/workload:{pod}")["receive_windows"]
