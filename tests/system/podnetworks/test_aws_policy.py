"""Beside AWS's network policy agent and with the default settings, both the limits and the policy hold."""

import json
import select
import socket

import pytest

from netqos.rig.daemon import DEADLINE_S, netqosctl
from netqos.rig.node import Rig
from testbed.pod_networks import aws_policy
from testbed.pod_networks.aws_policy import DENIED_PORT
from testbed.pod_networks.catalog import outside
from testbed.waiting import wait_until
from tests.compat.release import Release
from tests.system import window_node
from tests.system.podnetworks.installation import installed, limited
from tests.system.podnetworks.streams import Streams

pytestmark = pytest.mark.kernel("veth", "bpf", "cls-bpf", "htb", "ifb", "tbf", "nft-fib")

WITH_HANDLE_1 = Release("f4939e02")
"""The last release whose redirects had the handle 1."""


@pytest.fixture
def rig():
    with Rig(["web"]) as rig:
        yield rig


@pytest.fixture
def policy_agent(rig):
    with aws_policy.running(rig) as policy_agent:
        yield policy_agent


def passes_denied_port(sender, receiver):
    """Send to the denied port and then to another. The second datagram shows when the first would have arrived."""
    with sender.entered():
        client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with receiver.entered():
        denied, allowed = (socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2))
    with client, denied, allowed:
        denied.bind((receiver.address, DENIED_PORT))
        allowed.bind((receiver.address, 0))

        def has_arrived():
            for server in (denied, allowed):
                client.sendto(b"hello", server.getsockname())
            return select.select([allowed], [], [], 0.2)[0]

        wait_until(has_arrived)
        return bool(select.select([denied], [], [], 0)[0])


def assert_policy_holds(rig):
    assert not passes_denied_port(rig.wire, rig.pod("web"))
    assert not passes_denied_port(rig.pod("web"), rig.wire)


@pytest.mark.serial
@pytest.mark.parametrize("attach", ["auto", "clsact"])
@pytest.mark.parametrize("is_late", [False, True], ids=["first", "later"])
def test_the_node_chooses_ebpf_and_keeps_limits_and_policy(rig, policy_agent, is_late, attach):
    options = {"ebpf": {"attach": attach}}
    with installed(rig, workloads=[limited(rig, "web")], backendOptions=options) as daemon:
        if is_late:
            daemon.start()
            assert daemon.runs("tc")
            assert passes_denied_port(rig.wire, rig.pod("web"))
            policy_agent.attach("web")
        else:
            policy_agent.attach("web")
            doctor = netqosctl(daemon, ["doctor", "--json", "--config", str(daemon.paths.config)])
            checks = json.loads(
                rig.node.run(daemon.confined(doctor), check=False, timeout_s=DEADLINE_S).stdout
            )
            assert "auto chooses ebpf" in str(checks)
            daemon.start()
        wait_until(lambda: daemon.runs("ebpf"))
        assert "handle_ingress" in daemon.status()["backend_reason"]

        policy_agent.upgrade("web")

        assert_policy_holds(rig)
        with Streams(rig, {"web": outside(rig)[0]}) as streams:
            streams.assert_limited()


@pytest.mark.parametrize("is_upgraded", [False, True], ids=["fresh", "upgraded"])
def test_an_upgrade_of_the_policy_agent_takes_no_redirect_of_tc_for_its_own(
    rig, policy_agent, tmp_path, is_upgraded
):
    def shared_handles():
        hooks = (aws_policy.filters_with_handle_1(rig.node, device, hook) for hook in ("ingress", "egress"))
        return sum(map(len, hooks))

    def redirects():
        shown = (
            rig.node.run(["tc", "filter", "show", "dev", device, hook]) for hook in ("ingress", "egress")
        )
        return sum("mirred" in hook.stdout for hook in shown)

    device = rig.pod("web").link
    settings = {"backends": ["tc"], "limits": {"withinNode": True}}
    with installed(rig, workloads=[limited(rig, "web")], **settings) as daemon:
        if is_upgraded:
            daemon.start(env=WITH_HANDLE_1.unpack(tmp_path))
            wait_until(lambda: shared_handles() == 2)
            assert daemon.stop() == 0
        daemon.start()
        wait_until(lambda: (redirects(), shared_handles()) == (2, 0))

        policy_agent.attach("web")
        policy_agent.upgrade("web")

        assert_policy_holds(rig)


@window_node.on_both
@window_node.on_both_hooks
def test_receive_windows_are_lowered_also_after_an_upgrade_of_the_policy_agent(backend, hook):
    with window_node.node(backend, hook) as (rig, daemon), aws_policy.running(rig) as policy_agent:
        job = rig.pod("job")
        for change in (policy_agent.attach, policy_agent.upgrade):
            change("job")
            window_node.expect_low_window(job, rig.wire, rig.wire.address)
            assert not passes_denied_port(rig.wire, job)
        daemon.check()
