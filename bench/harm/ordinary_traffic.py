"""harm: a node's ordinary traffic without netqos, and with each kernel backend and `node.hostIngress`."""

import contextlib
import math
import time
from collections import defaultdict
from functools import partial
from statistics import median

from bench.harness.figures import Figure, at_least, at_most, number
from bench.harness.options import print_result, say
from netqos.model.levels import Level
from netqos.rig.buffered import BulkFlows
from netqos.rig.daemon import workload
from netqos.rig.devices import batch
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from testbed.features import find
from testbed.namespaces.line import limit_line
from testbed.namespaces.ordinary_node import (
    NODE_PORT,
    OVERLAY_NODE_PORT,
    add_node_ports,
    add_private_nic,
    private_address,
    running_agent,
)
from testbed.namespaces.thin_flows import DNS, HEARTBEAT, LARGE_LIST, STORAGE_READ, thin_flow
from testbed.pod_networks.catalog import POD_NETWORKS

TOTAL_BPS = 50_000_000
PRIVATE_BPS = 80_000_000
LINE_BPS = round(TOTAL_BPS / 0.98)
WITHOUT = "without netqos"
LOSS = "% lost"
DELAY = "ms, p95"
MEDIAN = "ms, p50"
RATE = "% of the capacity"
BULK_PODS = tuple(f"bulk{index}" for index in range(10))
_NFS_PORT = 2049
_REGISTRY_PORT = 5000
_API_PORTS = (443, 6443)
_SETTLE_S = 0.7
_MEASURE_S = 1.0
_FULL_QUEUE_S, _REQUESTS_S = 2.0, 8.0
"""Behind a full queue, a TCP flow completes ten requests a second. With only twenty, the p95 would be the slowest."""


def harm(options):
    """Measure every case, print the table for the manual, and return the figures."""
    results = defaultdict(lambda: defaultdict(list))
    kinds = ("tc", "ebpf") if find("bpf").is_present else ("tc",)
    variants = [f"{backend} {setting}" for backend in kinds for setting in ("off", "auto", "l1")]
    names = options.chosen(f"{case}, {variant}" for case in ("node", *POD_NETWORKS) for variant in variants)
    cases, chosen = zip(*(name.split(", ") for name in names), strict=True)
    backends = (WITHOUT, *dict.fromkeys(chosen))
    for case in dict.fromkeys(cases):
        needs = POD_NETWORKS[case].features if case in POD_NETWORKS else ("vxlan",)
        if missing := [feature for feature in needs if not find(feature).is_present]:
            say(f"harm: {case} is left out, because this machine lacks {', '.join(missing)}")
            continue
        for backend in backends * options.runs:
            say(f"harm: {case}, {backend}")
            for what, unit, value in _node(backend) if case == "node" else _pod_network(case, backend):
                results[what, unit][backend].append(value)
    print_result(_table(results, backends))
    return [_figure(*row, runs, backend) for row, runs in results.items() for backend in backends[1:]]


@contextlib.contextmanager
def _enforced(rig, backend):
    """Give the uplink a line rate in both directions, and run netqosd unless this is the baseline.

    `backend` ends with the value of `node.hostIngress`, as in `tc auto`.
    """
    limit_line(rig.wire, "wire0", LINE_BPS)
    batch(rig.wire, ["link add line up type ifb"])
    limit_line(rig.wire, "line", LINE_BPS)
    redirect = "filter add dev wire0 ingress u32 match u32 0 0 action mirred egress redirect dev line"
    rig.wire.run(["tc", "-batch", "-"], text=f"qdisc add dev wire0 clsact\n{redirect}\n")
    workloads = [workload(rig, name, Level.L1) for name in rig.pods]
    with contextlib.ExitStack() as stack:
        if backend != WITHOUT:
            name, setting = backend.split()
            stack.enter_context(
                running_agent(rig, name, workloads, tx_bps=TOTAL_BPS, rx_bps=TOTAL_BPS, host_ingress=setting)
            )
        yield stack


def _node(backend):
    with Rig(("private", "jumbo", *BULK_PODS), network=Network(overlay=True)) as rig:
        add_private_nic(rig, ("private",), jumbo_pods=("jumbo",))
        add_node_ports(rig)
        limit_line(rig.wire, "wire1", PRIVATE_BPS)
        with _enforced(rig, backend) as stack:
            pull = _bulk(rig, rig.node, is_download=True, port=_REGISTRY_PORT)
            downloads = [pull, *(_bulk(rig, rig.pod(name), is_download=True) for name in BULK_PODS)]
            yield from _lone_flows(rig, downloads)
            yield from _large_lists(rig, downloads)
            asked = {"DNS": (DNS, 0), "heartbeat": (HEARTBEAT, 0), "storage read": (STORAGE_READ, _NFS_PORT)}
            thin = {
                name: thin_flow(rig.node, rig.wire, rig.wire.address, kind, port=port)
                for name, (kind, port) in asked.items()
            }
            thin["NodePort request"] = thin_flow(
                rig.wire, rig.remote, rig.node.address, HEARTBEAT, port=OVERLAY_NODE_PORT
            )
            thin = {name: stack.enter_context(flow) for name, flow in thin.items()}
            loads = {
                "idle link": [],
                "32 uploads of the host": [_bulk(rig, rig.node, streams=32)],
                "ten pods upload": [_bulk(rig, rig.pod(name)) for name in BULK_PODS],
                "ten pods and the host download": downloads,
            }
            for load, bulk in loads.items():
                _rate_bps, results = _measure(bulk, thin, settle_s=_FULL_QUEUE_S, measure_s=_REQUESTS_S)
                for name, delays in results.items():
                    yield from _thin_rows(f"{name}; {load}", delays, can_lose=name == "DNS")


def _large_lists(rig, downloads):
    """Time a kubelet's list of 1 MB. Managed clusters have their API server on port 443, like a registry."""
    loads = {"idle link": [], "ten pods download": downloads[1:], "ten pods and the host download": downloads}
    for port in _API_PORTS:
        with thin_flow(rig.node, rig.wire, rig.wire.address, LARGE_LIST, port=port) as ask:
            for load, bulk in loads.items():
                _rate_bps, results = _measure(
                    bulk, {"list": ask}, settle_s=_FULL_QUEUE_S, measure_s=_REQUESTS_S if bulk else 2
                )
                yield f"list from port {port}; {load}", MEDIAN, 1000 * results["list"].percentile_s(50)


def _lone_flows(rig, downloads):
    lone = {
        "upload of the host": _bulk(rig, rig.node),
        "download of the host": downloads[0],
        "NodePort": lambda flows: flows.open(rig.wire, rig.remote, rig.node.address, port=NODE_PORT),
    }
    for name, bulk in lone.items():
        yield f"{name}; idle link", RATE, 100 * _measure([bulk], {})[0] / TOTAL_BPS
    for pod, name in (("private", "second NIC"), ("jumbo", "second NIC, MTU 9000")):
        bulk = _bulk(rig, rig.pod(pod), address=private_address(4), is_download=True)
        for load, others in (("idle", []), ("full", downloads)):
            yield f"{name}; {load} uplink", RATE, 100 * _measure([bulk, *others], {})[0] / PRIVATE_BPS


def _pod_network(name, backend):
    """Yield the worst of three phases: an idle link, an upload of one pod, and a download."""
    with POD_NETWORKS[name].build(("thin", "bulk")) as rig, _enforced(rig, backend) as stack:
        address = rig.wire.address or rig.wire.address6
        thin = {"DNS": stack.enter_context(thin_flow(rig.pod("thin"), rig.wire, address, DNS))}
        idle = thin["DNS"](_MEASURE_S / 3).result()
        full = [
            _measure([_bulk(rig, rig.pod("bulk"), address=address, is_download=is_download)], thin)
            for is_download in (False, True)
        ]
    yield from _thin_rows(f"{name}: DNS; idle link", idle)
    yield from map(max, *(_thin_rows(f"{name}: DNS; full link", delays["DNS"]) for _, delays in full))
    yield f"{name}: bulk flow", RATE, 100 * min(rate_bps for rate_bps, _ in full) / TOTAL_BPS


def _bulk(rig, client, *, address="", **how):
    return partial(BulkFlows.open, client=client, server=rig.wire, address=address or rig.wire.address, **how)


def _measure(bulk, thin, *, settle_s=_SETTLE_S, measure_s=_MEASURE_S):
    """Run bulk and thin flows together. Return the rate of the first bulk flow, and the thin flows' delays."""
    with BulkFlows() as flows:
        first, *_ = [connect(flows) for connect in bulk] or [None]
        flows.start()
        time.sleep(settle_s if bulk else 0)
        calls = {name: ask(measure_s) for name, ask in thin.items()}
        start_s = time.monotonic()
        before = flows.received()[first]
        time.sleep(measure_s)
        rate_bps = 8 * (flows.received()[first] - before) / (time.monotonic() - start_s)
        return rate_bps, {name: call.result() for name, call in calls.items()}


def _thin_rows(what, delays, *, can_lose=True):
    yield what, DELAY, 1000 * delays.percentile_s(95) if delays.seconds else math.inf
    if can_lose:
        yield what, LOSS, 100 * delays.lost / (delays.lost + len(delays.seconds))


def _target(unit, runs):
    return at_least(95) if unit == RATE else at_most(median(runs[WITHOUT]) + (1 if unit == LOSS else 5))


def _figure(what, unit, runs, backend):
    return Figure(
        bench="harm",
        what=f"{what}: {backend}",
        unit=unit,
        runs=tuple(runs[backend]),
        target=_target(unit, runs),
        baseline=tuple(runs[WITHOUT]),
        baseline_name=WITHOUT,
    )


def _table(results, backends):
    """Format one Markdown row for each kind of traffic. A figure that misses its target is bold."""
    rows = defaultdict(list)
    for (what, unit), runs in results.items():
        rows[what].append([unit, *(_cell(unit, runs, backend) for backend in backends)])
    titles = [
        name if find("fq").is_present else name.replace("ebpf", "ebpf without fq,") for name in backends
    ]
    lines = [["traffic", "unit", *titles], ["---"] * (2 + len(backends))]
    lines += [[what, *map(" / ".join, zip(*parts, strict=True))] for what, parts in rows.items()]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


def _cell(unit, runs, backend):
    value = median(runs[backend])
    text = number(round(value, 1))
    return text if backend == WITHOUT or _target(unit, runs).is_met(value) else f"**{text}**"
