"""Every network that a rig can build carries packets on all of its paths and is cleaned up."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path as Folder

import pytest

from netqos.errors import Unsupported
from netqos.model.levels import Direction
from netqos.rig.networks import NETWORKS, Attachment, Network
from netqos.rig.node import Rig, cgroup_tree
from netqos.rig.probes import Path, between, outward
from testbed.checks.exchange import Exchange, run_exchanges, transfer

pytestmark = pytest.mark.kernel("veth", "nft")

ADDRESSES_OUT = {
    "routed": 2,
    "vxlan": 4,
    "vxlan-masquerade": 4,
    "vxlan-ipv6": 2,
    "services": 6,
    "ipv6": 1,
    "addresses": 6,
    "second-interface": 4,
    "second-uplink": 4,
}
"""The number of paths out of the node for a pod. Networks that are not listed have 2."""


@pytest.fixture(
    params=[
        pytest.param(name, marks=pytest.mark.kernel(*network.features)) for name, network in NETWORKS.items()
    ]
)
def rig(request: pytest.FixtureRequest) -> Iterator[Rig]:
    network = NETWORKS[request.param]
    with Rig(pods=("web", "batch"), network=network) as rig:
        yield rig


def name_of(rig: Rig) -> str:
    return next(name for name, network in NETWORKS.items() if network == rig.network)


def sent_bytes(rig: Rig, pod: str) -> int:
    """Return the bytes that a pod's devices have sent, from /proc/net/dev."""

    def read() -> int:
        lines = Folder("/proc/thread-self/net/dev").read_text(encoding="ascii").splitlines()[2:]
        fields = [line.replace(":", " ").split() for line in lines]
        return sum(int(row[9]) for row in fields if row[0] != "lo")

    return rig.pod(pod).call(read)


def test_every_path_carries_the_predicted_bytes(rig: Rig) -> None:
    paths = outward(rig, "web")
    assert len(paths) == ADDRESSES_OUT.get(name_of(rig), 2)
    exchanges = [Exchange(path=path, count=20, question=1000, answer=500) for path in paths]
    before = sent_bytes(rig, "web")
    run_exchanges(exchanges)
    expected = sum(exchange.pod_bytes(Direction.TX) for exchange in exchanges)
    assert sent_bytes(rig, "web") - before == pytest.approx(expected, rel=0.02)


def test_pods_reach_each_other(rig: Rig) -> None:
    for path in between(rig, "web", "batch"):
        assert transfer(path, 100_000) < 5


def test_a_pod_on_the_hosts_network_runs_in_its_own_cgroup() -> None:
    try:
        tree = cgroup_tree()
    except Unsupported as problem:
        pytest.skip(str(problem))
    try:
        with Rig(host_pods=("proxy",)) as rig:
            proxy = rig.place("proxy")
            cgroups = proxy.call(lambda: Folder("/proc/self/cgroup").read_text(encoding="utf-8"))
            assert f"0::{rig.host_pods['proxy'].path}" in cgroups
            run_exchanges(
                [Exchange(path=path, count=2, question=100, answer=50) for path in outward(rig, "proxy")]
            )
            folder = rig.host_pods["proxy"].cgroup
            proxy.popen(["sleep", "1000"])
            assert folder.is_dir()
        assert not folder.exists()
    except Unsupported as problem:
        pytest.skip(f"{tree}: {problem}")


OWNER = """
import time
from netqos.rig.node import Rig
with Rig(host_pods=("proxy",)) as rig:
    rig.place("proxy").popen(["sleep", "1000"])
    print(rig.host_pods["proxy"].cgroup, flush=True)
    time.sleep(1000)
"""


def test_the_next_rig_sweeps_the_cgroup_of_a_killed_owner() -> None:
    owner = subprocess.Popen(
        [sys.executable, "-c", OWNER], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    assert owner.stdout is not None
    folder = owner.stdout.readline().strip()
    os.kill(owner.pid, signal.SIGKILL)
    # The rigs of other tests may sweep the cgroup as soon as its owner is reaped.
    os.waitid(os.P_PID, owner.pid, os.WEXITED | os.WNOWAIT)
    is_left = Folder(folder).is_dir()
    _, stderr = owner.communicate(timeout=20)
    if "Unsupported" in stderr:
        pytest.skip(stderr.splitlines()[-1])
    assert is_left
    with Rig():
        assert not Folder(folder).exists()


def test_timeout_names_the_path() -> None:
    with Rig(pods=("web",)) as rig:
        nowhere = Path(
            name="to nowhere",
            asker=rig.pod("web"),
            answerer=rig.wire,
            target="198.18.0.3",
            listens_at=rig.wire.address,
        )
        with pytest.raises(TimeoutError, match="to nowhere"):
            run_exchanges([Exchange(path=nowhere, count=1, question=10, answer=10)], patience_s=0.2)


def test_unsupported_combinations_are_rejected() -> None:
    with pytest.raises(ValueError, match="macvlan"):
        Network(attachment=Attachment.MACVLAN, overlay=True)
    with pytest.raises(ValueError, match="second uplink"):
        Network(uplinks=2)
