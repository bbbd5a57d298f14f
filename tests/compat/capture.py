"""Write the fixtures in `released/` by running the released daemon: `./dev test tests/compat/capture.py`.

The file's name keeps it out of ordinary test runs. Run it only when another commit becomes the release.
"""

import json
import shutil
import subprocess
import sys
import time

from netqos.rig.daemon import netqosctl
from netqos.rig.faults.relay import Relay
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic
from tests.apiserver.kube import Kube
from tests.apiserver.launch import write_kubeconfig
from tests.compat import interface, release
from tests.compat.release import FIXTURES, FOLDER
from tests.waiting import wait_until

LOG_NETLINK_WRITES = """
import threading
from netqos_tc.netlink import Channel

write = Channel.write

def logged(self, requests, **options):
    results = write(self, requests, **options)
    if threading.current_thread().name != "netqos-tc-probe":
        with open({log!r}, "a") as log:
            for request, refused in zip(requests, results):
                if refused is None:
                    print(request.type, request.flags, request.body.hex(), file=log)
    return results

Channel.write = logged
"""


def test_capture_the_interface(tmp_path):
    command = [sys.executable, interface.__file__, str(tmp_path)]
    listed = subprocess.run(command, env=release.unpack(tmp_path), capture_output=True, text=True, check=True)
    (FIXTURES / "interface.txt").write_text(listed.stdout)


def test_capture_a_node(tmp_path, apiserver, make_proxy):
    env = release.unpack(tmp_path)
    writes = tmp_path / "netlink.txt"
    (tmp_path / "sitecustomize.py").write_text(LOG_NETLINK_WRITES.format(log=str(writes)))
    kube, proxy = Kube(apiserver.admin, "shop", node=release.NODE), make_proxy(apiserver)
    with Rig(pods=release.PODS) as rig, Relay(rig, int(proxy.url.rpartition(":")[2])):
        _create_objects(kube, rig)
        config = write_kubeconfig(
            rig.folder / "kubeconfig", proxy.url, proxy.ca_file, token=apiserver.access.token
        )
        daemon = release.DaemonWithoutBpf(
            rig, release.configuration(rig, kubernetes={"enable": True, "kubeconfig": str(config)})
        )
        rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", *release.EARLIER_ROOT.split()])
        daemon.start(env=env)
        daemon.client.wait_until("/v1/status", lambda status: status["ready"])
        daemon.client.put("/v1/overrides/workload:batch", {"level": "l2", "ttl": "1h", "reason": "fixture"})
        wait_until(lambda: daemon.client.get("/v1/overrides")["overrides"])
        shutil.copy(writes, FIXTURES / "netlink.txt")
        (FIXTURES / "table.nft").write_text(rig.node.run(["nft", "list", "table", "inet", "netqos"]).stdout)
        links = json.loads(rig.node.run(["ip", "-json", "link"]).stdout)
        (FIXTURES / "links.json").write_text(
            json.dumps({one["ifname"]: one["ifindex"] for one in links}) + "\n"
        )
        _record(rig, daemon, env)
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


def _record(rig, daemon, env):
    recording = FIXTURES / "recording.jsonl"
    recording.unlink(missing_ok=True)
    with Traffic(rig) as traffic:
        for pod in ("web", "batch", "api"):
            traffic.tcp(pod).start()
        traffic.tcp("batch", towards_pod=True).start()
        time.sleep(1)
        subprocess.run(netqosctl(daemon, ["record", str(recording), "--for", "1s"]), env=env, check=True)


def _copy_state(daemon):
    shutil.rmtree(FIXTURES / "state", ignore_errors=True)
    for path in daemon.paths.state.rglob("*.json"):
        copy = FIXTURES / "state" / path.relative_to(daemon.paths.state)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(path.read_text().replace(str(daemon.paths.folder), FOLDER))
