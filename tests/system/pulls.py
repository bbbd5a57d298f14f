"""Downloads of a rig's host, and the daemon's count of those that it shapes."""

import contextlib

from netqos.model.levels import Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import workload
from testbed.waiting import wait_until
from tests.system.podnetworks.installation import installed

NODE = {"bandwidth": {"tx": "30M", "rx": "30M"}, "hostIngress": "auto"}
BULK_BYTES = 600_000
"""Far more than a connection receives before it counts as a download."""


def shaped_bytes(daemon):
    downloads = daemon.client.get("/v1/pods?counters=true")["host_downloads"]
    return sum(leaf["sent_bytes"] for leaf in downloads["counters"]) if downloads else 0


def download(flows, rig, port, address=None):
    return flows.open(
        rig.node, rig.wire, address or rig.wire.address or rig.wire.address6, port=port, is_download=True
    )


def wait_for_data(flows):
    goals = {port: count + BULK_BYTES for port, count in flows.received().items()}
    wait_until(lambda: all(flows.received()[port] > goal for port, goal in goals.items()))


def wait_until_shaped(daemon):
    goal = shaped_bytes(daemon) + BULK_BYTES
    wait_until(lambda: shaped_bytes(daemon) > goal)


@contextlib.contextmanager
def pulling(rig, *, node=None, **document):
    """Yield the README's installation and a pull that it shapes. The connection is older than the daemon."""
    workloads = [workload(rig, name, Level.L1) for name in rig.pods]
    with (
        installed(rig, workloads=workloads, node=NODE | (node or {}), **document) as daemon,
        BulkFlows() as flows,
    ):
        download(flows, rig, 443)
        daemon.start()
        flows.start()
        wait_until_shaped(daemon)
        yield daemon, flows
