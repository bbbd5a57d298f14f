"""node-agent: image size, start time, memory and CPU of netqos on a real Kubernetes node."""

from __future__ import annotations

import json
import os
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.cost import cpu_s
from bench.figures import Figure, Target, at_most
from bench.options import Options, say
from testbed.apiserver.kube import Kube
from testbed.conda.programs import client_folder
from testbed.manifests import kustomize
from testbed.node.cluster import Cluster
from testbed.node.pods import Pods
from testbed.node.programs import find_node_programs
from testbed.node.realnode import RealNode, wait_until
from tools.image import built_image

PODS = 40
IDLE_S = 20.0
_MIB = 1 << 20
_SETTLED_S = 10.0


def node_agent(options: Options) -> list[Figure]:
    """Measure the container's start time, and its resource use with 40 pods on the node."""
    archive = built_image()
    figures = [_figure("image over its base", "MiB", (added_bytes(archive) / _MIB,), at_most(120))]
    with _deployed(archive) as cluster:
        say(f"node-agent: {options.runs} starts")
        starts = tuple(_start(cluster) for _ in range(options.runs))
        figures.append(_figure("container's start until ready", "s", starts, at_most(3)))
        with _pods(cluster):
            figures += _idle_figures(cluster, options.runs)
    return figures


def added_bytes(archive: Path) -> int:
    """Return the total file size of the image's top layer."""
    with tarfile.open(archive) as image:
        (manifest,) = json.loads(_read(image, "manifest.json"))
        with tarfile.open(fileobj=image.extractfile(manifest["Layers"][-1])) as layer:
            return sum(one.size for one in layer)


def _read(image: tarfile.TarFile, name: str) -> bytes:
    file = image.extractfile(name)
    assert file is not None
    return file.read()


@contextmanager
def _deployed(archive: Path) -> Iterator[Cluster]:
    with RealNode(find_node_programs(), accounts=True) as node:
        node.containerd.import_image(archive)
        cluster = Cluster(node)
        cluster.enable_levels()
        cluster.deploy(kustomize(client_folder(), "plain"))
        yield cluster


@contextmanager
def _pods(cluster: Cluster) -> Iterator[None]:
    """Create `PODS` pods with limits in both directions and wait until the daemon knows them."""
    say(f"node-agent: creating {PODS} pods")
    kube = Kube(cluster.node.api, "agent", node=cluster.node.name)
    cluster.wait_for_account(kube.namespace)
    pods = Pods(cluster.node, kube)
    limits = {"koordinator.sh/egress-bandwidth": "10M", "koordinator.sh/ingress-bandwidth": "20M"}
    names = [f"pod-{number}" for number in range(PODS)]
    try:
        for name in names:
            pods.create(name, annotations=limits)
        for name in names:
            pods.wait_running(name)
        wait_until(lambda: _known(cluster) >= PODS, "all pods are known", 30)
        time.sleep(_SETTLED_S)
        yield
    finally:
        pods.close()
        kube.close()


def _known(cluster: Cluster) -> int:
    return sum(1 for one in cluster.client.get("/v1/pods")["pods"] if one["limits"]["egress"])


def _idle_figures(cluster: Cluster, runs: int) -> list[Figure]:
    pid = cluster.pid()
    memory, cpu = [], []
    for _ in range(runs):
        began_s, used_s = time.monotonic(), cpu_s(pid)
        time.sleep(IDLE_S)
        cpu.append(100 * (cpu_s(pid) - used_s) / (time.monotonic() - began_s))
        memory.append(_resident_bytes(pid) / _MIB)
    return [
        _figure(f"resident memory, {PODS} pods", "MiB", tuple(memory), at_most(120)),
        _figure(f"CPU idle, {PODS} pods", "% of a core", tuple(cpu), at_most(2.5)),
    ]


def _start(cluster: Cluster) -> float:
    """Replace the daemon's pod and return the seconds from process start to readiness."""
    old = cluster.container()
    cluster.kubectl("delete", "pod", cluster.pod()["metadata"]["name"], "--wait=false")

    def is_new() -> bool:
        try:
            return cluster.container() != old
        except (LookupError, KeyError, ValueError):
            return False

    wait_until(is_new, "a new container exists", 60, pause_s=0.01)
    wait_until(cluster.is_ready, "it is ready", 60, pause_s=0.01)
    ready_s = time.clock_gettime(time.CLOCK_BOOTTIME)
    taken_s = ready_s - _started_s(cluster.pid())
    cluster.wait_rolled_out()
    return taken_s


def _started_s(pid: int) -> float:
    """Return a process's start time in seconds since boot (proc_pid_stat(5), field 22)."""
    return int(_stat(pid)[19]) / os.sysconf("SC_CLK_TCK")


def _stat(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat after the command name."""
    return Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()


def _resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text(encoding="ascii").split()[1]) * os.sysconf("SC_PAGE_SIZE")


def _figure(what: str, unit: str, runs: tuple[float, ...], target: Target) -> Figure:
    return Figure(bench="node-agent", what=what, unit=unit, runs=runs, target=target)
