"""Run netqosd for a scenario. Only Kubernetes pods can have a shared limit, so such a scenario gets an API server."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

from bench.harness import crowd
from bench.scenarios.model import HOST, BusyService, Scenario, Service, Transfer
from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, Document, running, workload
from netqos.rig.node import Rig
from testbed.apiserver.kube import Kube
from testbed.apiserver.launch import write_kubeconfig
from testbed.faults.relay import Relay
from testbed.permissions import ALL_LEVELS, L0_FOR_ALL
from testbed.setups.watching_node import cluster

_SHARED_NAMESPACE = "team"
_LEVEL_ANNOTATION = "koordinator.sh/net-qos-class"


@contextmanager
def shaping(
    rig: Rig,
    scenario: Scenario,
    backend: str,
    *,
    env: Mapping[str, str] | None = None,
    loop: Document | None = None,
) -> Iterator[Daemon]:
    """Run a ready daemon with the README's settings. The host's downloads are in L1 if the scenario has any."""
    node: Document = {"bandwidth": {"tx": scenario.total_bps, "rx": scenario.total_bps}}
    node["hostIngress"] = "l1" if any(transfer.name == HOST for transfer in scenario.transfers) else "auto"
    with ExitStack() as stack:
        document: Document = {"node": node, "policy": {"enable": True}, "loop": loop or {}}
        document |= stack.enter_context(backend_sections(backend))
        if scenario.shared_limit_bps:
            server, kube = stack.enter_context(cluster())
            access = server.access
            stack.enter_context(Relay(rig, int(access.url.rpartition(":")[2])))
            path = write_kubeconfig(rig.folder / "kubeconfig", access.url, access.ca_file, token=access.token)
            _create_pods(kube, rig, scenario)
            node["name"] = kube.node
            document["policy"]["namespaces"] = [_namespace_entry(scenario), *L0_FOR_ALL]
            document["kubernetes"] = {"enable": True, "kubeconfig": str(path)}
        else:
            document["workloads"] = [
                *(workload(rig, pod.name, pod.level, limits=_limits(pod)) for pod in scenario.pods),
                *crowd.workloads(scenario.idle_pods, level=lambda _number: Level.L1),
            ]
        daemon = stack.enter_context(running(rig, document, env=env))
        daemon.client.wait_until("/v1/status", lambda status: status["ready"])
        yield daemon


def warnings(daemon: Daemon) -> dict[str, str]:
    """Return the messages of the warnings and errors in status, by code and subject."""
    status = daemon.client.get("/v1/status")
    return {
        f"{finding['code']} {finding['subject']}".strip(): finding["message"]
        for part in (status, *status["backends"].values())
        for finding in part["findings"]
        if finding["severity"] != "info"
    }


def cuts_bps(daemon: Daemon) -> dict[Direction, int]:
    """Return the estimator's confirmed limits. A limit lasts at least 30 s, which is longer than a scenario."""
    paths = daemon.client.get("/v1/status")["paths"]
    return {Direction(path["direction"]): path["limit_bps"] for path in paths if path["limit_bps"]}


def total_changes(daemon: Daemon) -> list[str]:
    """Return the log's lines about the estimator's probes and limits, which explain a link that is not full."""
    return [
        line for line in daemon.paths.log.read_text(encoding="utf-8").splitlines() if "total-moved" in line
    ]


def _limits(pod: Service | BusyService | Transfer) -> dict[str, int]:
    return {pod.direction.pod_word: pod.limit_bps} if isinstance(pod, Transfer) and pod.limit_bps else {}


def _namespace_entry(scenario: Scenario) -> Document:
    (level,) = {transfer.level for transfer in scenario.transfers if transfer.is_under_shared_limit}
    limits = {direction.pod_word: scenario.shared_limit_bps for direction in Direction}
    return {"match": [_SHARED_NAMESPACE], "levels": ALL_LEVELS, "sharedLimits": {level.name.lower(): limits}}


def _create_pods(kube: Kube, rig: Rig, scenario: Scenario) -> None:
    kube.create_namespace(_SHARED_NAMESPACE)
    for pod in scenario.pods:
        limits = {f"koordinator.sh/{word}-bandwidth": f"{bps // 1000}k" for word, bps in _limits(pod).items()}
        kube.create_pod(
            pod.name,
            ips=rig.addresses(pod.name),
            annotations={_LEVEL_ANNOTATION: pod.level.name, **limits},
            namespace=_SHARED_NAMESPACE if isinstance(pod, Transfer) and pod.is_under_shared_limit else None,
        )
    for number, address in enumerate(crowd.addresses(scenario.idle_pods)):
        kube.create_pod(f"idle{number}", ips=[address], annotations={_LEVEL_ANNOTATION: "L1"})
