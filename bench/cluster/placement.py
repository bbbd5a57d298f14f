"""cluster-placement and cluster-writes: the result and the cost of bandwidth-aware scheduling."""

from __future__ import annotations

import random
import re
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.harness.figures import Figure, Target, at_least, at_most
from bench.harness.options import Options, say
from netqos.cluster.model.documents import quantity
from netqos.cluster.model.keys import MBPS
from testbed.apiserver.kube import NODES, pods_path
from testbed.cluster.controllers import Controllers
from testbed.cluster.objects import Objects, pod
from testbed.cluster.plane import DOMAINS, Plane
from testbed.cluster.quotas import becomes, settled

RACKS = 10
NODES_PER_RACK = 10
PODS = 1000
NODE_MBPS = 10_000
RACK_MBPS = 50_000
MIX = {(10, 100): 70, (200, 1000): 25, (2000, 6000): 5}
"""The percentage of pods in each range of Mbit/s. Together they claim about 80% of the racks."""
QUIET_S = 12
"""The scheduler retries a pod after at most 10 s, so a longer pause means that the rest stay Pending."""

DEFAULT_RATE_LIMIT = ("--kube-api-qps=50", "--kube-api-burst=100")
"""The scheduler's own defaults, which the harness raises to 500."""

LARGE_RACKS = 25
LARGE_NODES_PER_RACK = 40
WINDOW_S = 15
FILL_RATE = 4

_WRITES = re.compile(r'^netqos_controller_api_requests_total\{.*method="(?!GET)\w+".*\} (\S+)$', re.MULTILINE)


@dataclass(frozen=True)
class Outcome:
    rate: float
    nodes_over: int
    racks_over: int
    pending: int


def cluster_placement(options: Options) -> list[Figure]:
    """Schedule a seeded backlog with and without the controller, each on a new control plane."""
    managed = []
    stock = []
    limited = []
    for seed in range(options.runs):
        stock.append(_schedule(seed, has_controller=False))
        managed.append(_schedule(seed, has_controller=True))
        limited.append(
            [
                _schedule(seed, *DEFAULT_RATE_LIMIT, has_controller=has_controller).rate
                for has_controller in (True, False)
            ]
        )
        say(f"cluster-placement: {managed[-1]} beside {stock[-1]}")

    def figure(what: str, field: str, target: Target | None = None, unit: str = "") -> Figure:
        return Figure(
            bench="cluster-placement",
            what=what,
            unit=unit,
            runs=tuple(getattr(run, field) for run in managed),
            target=target,
            baseline=tuple(getattr(run, field) for run in stock),
            baseline_name="stock scheduler",
        )

    return [
        figure("nodes over capacity", "nodes_over", at_most(0)),
        figure("racks over capacity", "racks_over", at_most(0)),
        figure("pods left Pending", "pending"),
        figure("scheduling rate", "rate", unit="/s"),
        Figure(
            bench="cluster-placement",
            what="scheduling rate, relative to the stock scheduler",
            unit="",
            runs=tuple(
                managed_run.rate / other.rate for managed_run, other in zip(managed, stock, strict=True)
            ),
            target=at_least(0.6),
            note=f"{RACKS * NODES_PER_RACK} nodes, {RACKS} racks, {PODS} pods; first to last binding",
        ),
        Figure(
            bench="cluster-placement",
            what="the same, with the scheduler's default limit of 50 requests a second",
            unit="",
            runs=tuple(managed_rate / other for managed_rate, other in limited),
            target=at_least(0.6),
        ),
    ]


def cluster_writes(options: Options) -> list[Figure]:
    """Count the controller's API writes while idle, and while pods arrive in a rack with less room than a node."""
    del options
    arrivals = WINDOW_S * FILL_RATE
    with _cluster(LARGE_RACKS, LARGE_NODES_PER_RACK, has_controller=True) as (objects, controllers):
        api = objects.api
        pods = pods_path(objects.namespace())
        objects.plane.start_scheduler()
        api.patch(f"{DOMAINS}/rack0", {"spec": {"capacity": {"egress": f"{(arrivals + 1) * 50}M"}}})
        api.create(pods, pod("first", egress="50M", nodeSelector={"rack": "rack0"}))

        def await_offers(placed: int) -> None:
            """Wait for the ledger and for the offers that are lowered late, so that their writes count."""
            becomes(lambda: settled(api, f"{DOMAINS}/rack0"), f"{placed * 50}M")
            expected = 50 * (placed + LARGE_NODES_PER_RACK * (arrivals + 1 - placed))
            becomes(lambda: _offered_mbps(objects, "rack0"), expected)

        def writes() -> float:
            return sum(map(float, _WRITES.findall(controllers.replicas[0].get("/metrics")[1])))

        await_offers(1)
        before = writes()
        time.sleep(WINDOW_S)
        idle = writes()
        start_s = time.monotonic()
        for number in range(arrivals):
            time.sleep(max(0, start_s + number / FILL_RATE - time.monotonic()))
            api.create(pods, pod(f"pod-{number}", egress="50M", nodeSelector={"rack": "rack0"}))
        await_offers(arrivals + 1)
        filling = (writes() - idle) / WINDOW_S
    nodes = f"{LARGE_RACKS * LARGE_NODES_PER_RACK} nodes"
    cases = {
        "API writes, idle": (
            (idle - before) / WINDOW_S,
            f"{nodes}; with the leader's Lease, without the agents'",
        ),
        "API writes while a nearly full rack fills": (
            filling,
            f"{nodes}; {FILL_RATE} pods a second into a rack of {LARGE_NODES_PER_RACK}",
        ),
    }
    return [
        Figure(bench="cluster-writes", what=what, unit="/s", runs=(rate,), note=note)
        for what, (rate, note) in cases.items()
    ]


def _offered_mbps(objects: Objects, rack: str) -> int:
    nodes = objects.api.get(NODES, labelSelector=f"rack={rack}")["items"]
    return sum(int(quantity(node["status"]["allocatable"][MBPS.tx])) for node in nodes)


@contextmanager
def _cluster(
    racks: int, nodes_per_rack: int, *, has_controller: bool
) -> Iterator[tuple[Objects, Controllers]]:
    with (
        tempfile.TemporaryDirectory() as folder,
        Plane(Path(folder)) as plane,
        Controllers(plane) as controllers,
        ThreadPoolExecutor(8) as pool,
    ):
        objects = Objects(plane)

        def add_rack(name: str) -> None:
            objects.domain(name, {"rack": name}, capacity={"egress": f"{RACK_MBPS}M"})
            for number in range(nodes_per_rack):
                objects.node(f"{name}-{number}", bandwidth=f"{NODE_MBPS}M", labels={"rack": name})

        def without_offer() -> int:
            time.sleep(1)
            return sum(MBPS.tx not in node["status"]["allocatable"] for node in plane.api.get(NODES)["items"])

        list(pool.map(add_rack, (f"rack{number}" for number in range(racks))))
        if has_controller:
            controllers.start(replicas=1, direct=True)
            becomes(without_offer, 0, 300)
        yield objects, controllers


def _schedule(seed: int, *scheduler_flags: str, has_controller: bool) -> Outcome:
    chance = random.Random(seed)
    ranges = chance.choices(list(MIX), list(MIX.values()), k=PODS)
    claims = {f"pod-{number}": chance.randint(*bounds) for number, bounds in enumerate(ranges)}
    with _cluster(RACKS, NODES_PER_RACK, has_controller=has_controller) as (objects, _):
        path = pods_path(objects.namespace())
        with ThreadPoolExecutor(8) as pool:
            list(
                pool.map(lambda name: objects.api.create(path, pod(name, egress=f"{claims[name]}M")), claims)
            )
        bound = _watch_bindings(objects, path, scheduler_flags)
    nodes = Counter()
    racks = Counter()
    for name, (node, _) in bound.items():
        nodes[node] += claims[name]
        racks[node.partition("-")[0]] += claims[name]
    times_s = [time_s for _, time_s in bound.values()]
    return Outcome(
        rate=len(bound) / (max(times_s) - min(times_s)),
        nodes_over=sum(mbps > NODE_MBPS for mbps in nodes.values()),
        racks_over=sum(mbps > RACK_MBPS for mbps in racks.values()),
        pending=PODS - len(bound),
    )


def _watch_bindings(objects: Objects, path: str, flags: Sequence[str]) -> dict[str, tuple[str, float]]:
    """Start the scheduler. Return each bound pod's node and time."""
    bound = {}
    version = objects.api.get(path, limit=1)["metadata"]["resourceVersion"]
    objects.plane.start_scheduler(*flags)
    last_s = time.monotonic() + 60
    while len(bound) < PODS and time.monotonic() < last_s + QUIET_S:
        for event in objects.api.watch(path, timeout_s=2, resourceVersion=version):
            document = event["object"]
            version = document["metadata"]["resourceVersion"]
            name = document["metadata"]["name"]
            if (node := document["spec"].get("nodeName")) and name not in bound:
                last_s = time.monotonic()
                bound[name] = (node, last_s)
    return bound
