"""Write the fixtures of the latest release by running it: `./dev test tests/compat/capture.py`.

The file's name keeps it out of ordinary test runs. Run it once, after adding a commit to `RELEASES`.
"""

import json
import shutil
import subprocess
import sys
import time

import pytest

from netqos.rig.daemon import netqosctl
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.faults.relay import Relay
from testbed.waiting import eventually, wait_until
from tests.compat import interface, release
from tests.compat.release import FOLDER, LATEST

FIXTURES = LATEST.fixtures
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"


def test_capture_the_interface(tmp_path):
    command = [sys.executable, interface.__file__, str(tmp_path)]
    listed = subprocess.run(command, env=LATEST.unpack(tmp_path), capture_output=True, text=True, check=True)
    FIXTURES.mkdir(exist_ok=True)
    for earlier in FIXTURES.parent.glob("*/interface.txt"):
        earlier.unlink()
    (FIXTURES / "interface.txt").write_text(listed.stdout)
    shutil.copy(tmp_path / "daemonset/chart/values.yaml", FIXTURES)


@pytest.mark.timeout(240)
def test_capture_a_node(tmp_path, apiserver, make_proxy):
    env = LATEST.unpack(tmp_path)
    FIXTURES.mkdir(exist_ok=True)
    kube, proxy = Kube(apiserver.admin, "shop", node=release.NODE), make_proxy(apiserver)
    with Rig(pods=release.PODS) as rig, Relay(rig, int(proxy.url.rpartition(":")[2])):
        _create_objects(kube, rig)
        config = write_kubeconfig(
            rig.folder / "kubeconfig", proxy.url, proxy.ca_file, token=apiserver.access.token
        )
        load = {"publishLoad": True, "loadNamespace": "default", "loadInterval": "2s"}
        kubernetes = {"enable": True, "kubeconfig": str(config), **load}
        daemon = release.DaemonWithoutBpf(rig, release.configuration(rig, kubernetes=kubernetes))
        rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", *release.EARLIER_ROOT.split()])
        daemon.start(env=env)
        daemon.client.wait_until("/v1/status", lambda status: status["ready"])
        daemon.client.put("/v1/overrides/workload:batch", {"level": "l2", "ttl": "1h", "reason": "fixture"})
        wait_until(lambda: daemon.client.get("/v1/overrides")["overrides"])
        with Traffic(rig) as traffic:
            _record(traffic, daemon, env)
            _copy_lease(kube)
        assert daemon.stop() == 0
        _copy_state(daemon)
    kube.close()


def _create_objects(kube, rig):
    kube.create_node(release.NODE)
    amounts = {
        "enable": True,
        "egressRequest": 20,
        "egressLimit": 70,
        "ingressRequest": 20,
        "ingressLimit": 90,
    }
    kube.create_slo(
        {"resourceQOSStrategy": {name: {"networkQOS": amounts} for name in ("lsClass", "beClass")}}
    )
    kube.create_pod(
        "api",
        ips=[rig.pod("api").address],
        labels={"koordinator.sh/qosClass": "LS"},
        annotations={"koordinator.sh/egress-bandwidth": "40M"},
    )


def _record(traffic, daemon, env):
    recording = FIXTURES / "recording.jsonl"
    recording.unlink(missing_ok=True)
    for pod in ("web", "batch", "api"):
        traffic.tcp(pod).start()
    traffic.tcp("batch", towards_pod=True).start()
    time.sleep(1)
    subprocess.run(netqosctl(daemon, ["record", str(recording), "--for", "1s"]), env=env, check=True)


def _copy_lease(kube):
    """Store a load report that lists a busy pod."""
    path = f"{LEASES}/{release.NODE}"
    assert eventually(lambda: '"rate"' in str(kube.api.get(LEASES))), kube.api.get(LEASES)
    lease = kube.api.get(path)
    del lease["metadata"]["managedFields"]
    (FIXTURES / "lease.json").write_text(json.dumps(lease, indent=1) + "\n")


def _copy_state(daemon):
    shutil.rmtree(FIXTURES / "state", ignore_errors=True)
    for path in daemon.paths.state.rglob("*.json"):
        copy = FIXTURES / "state" / path.relative_to(daemon.paths.state)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(path.read_text().replace(str(daemon.paths.folder), FOLDER))
