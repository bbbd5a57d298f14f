"""The released commit, and the node on which it is compared with the working tree."""

import io
import subprocess
import tarfile
from pathlib import Path

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, workload
from tests.environment import ROOT

COMMIT = "cbf69af"
FIXTURES = Path(__file__).parent / "released"
FOLDER = "@FOLDER@"
"""Stands for the daemon's temporary folder in the fixtures."""

NODE = "worker-1"
PODS = ("web", "batch", "slow", "api")
"""`api` is a Kubernetes pod; the others are workloads of the configuration file."""

EARLIER_ROOT = "handle 7: tbf rate 900mbit burst 1mb limit 2mb"


def is_in_history():
    return subprocess.run(_git("cat-file", "-e", COMMIT), capture_output=True, check=False).returncode == 0


def unpack(folder):
    """Unpack the released source into `folder`, and return the environment in which Python imports it."""
    archive = subprocess.run(
        _git("archive", COMMIT, "agent", "plugins", "docs"), capture_output=True, check=True
    )
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        tar.extractall(folder, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    return {"PYTHONPATH": f"{folder}/agent:{folder}/plugins:{folder}"}


def configuration(rig, **more):
    """Levels, limits in both directions and a rule. Only `slow` has a limit low enough for a tbf leaf."""
    rule = {
        "matchs": [{"type": "port", "expr": "80,443", "proto": "tcp"}],
        "actions": [{"action": "bandwidth_max", "value": "35M"}, {"action": "dscp", "value": "af21"}],
    }
    amounts = {"txMin": "30%", "txMax": "80%", "rxMin": "20%", "rxMax": "90%"}
    return {
        "node": {"name": NODE, "bandwidth": {"tx": "200M", "rx": "150M"}},
        "policy": {"enable": True, "levels": {"l1": amounts, "l2": amounts}},
        "backendOptions": {"tc": {"takeover": ["tbf"]}},
        "workloads": [
            workload(
                rig, "web", Level.L0, limits={"egress": "60M", "ingress": "50M"}, rules={"egress": [rule]}
            ),
            workload(rig, "batch", Level.L2),
            workload(rig, "slow", Level.L1, limits={"egress": "5M"}),
        ],
        **more,
    }


class DaemonWithoutBpf(Daemon):
    """A daemon that redirects with u32: a loaded BPF program cannot be stored in a fixture."""

    @property
    def command(self):
        return ["setpriv", "--bounding-set=-bpf,-sys_admin", *super().command]


def _git(*arguments):
    return ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT), *arguments]
