"""Short forms of the steps that the tests of the simulation share."""

from __future__ import annotations

from netqos.cluster.model.resources import DOMAINS, NODES, PODS, QUOTAS
from tests.cluster.quota.sequences import KINDS, is_live, mbps_of, workload
from tests.unit.cluster.quota.simulation import merged


def create(cluster, kind, name, count, mbps, *, namespace="shop", patch=None, **fields):  # noqa: PLR0917 reads as a row
    body = merged(workload(kind, name, count, mbps, **fields), patch or {})
    return cluster.create(KINDS[kind].path(namespace=namespace), body)


def path(kind, name):
    return KINDS[kind].path(name, "shop")


def pods(cluster):
    return cluster.get(PODS.path(namespace="shop"))["items"]


def limits(cluster):
    """Return the Mbit/s of each pod of the shop that is not terminating."""
    return sorted(mbps_of(pod) for pod in pods(cluster) if is_live(pod))


def delete_pods(cluster):
    for pod in pods(cluster):
        cluster.delete(path("Pod", pod["metadata"]["name"]))


def set_quota(cluster, **spec):
    cluster.edit(QUOTAS.path("uplink"), {"spec": spec})


def add_rack(cluster, mbps):
    """Add the node `node` in a domain, and return a function that gives the domain's reservations in Mbit/s."""
    cluster.put(NODES.path(), {"metadata": {"name": "node"}})
    cluster.put(DOMAINS.path(), {"metadata": {"name": "rack"}, "spec": {"capacity": {"egress": f"{mbps}M"}}})
    return lambda: (
        sum(
            reservation.delta["egress"]
            for reservation in cluster.ledger(DOMAINS.path("rack")).reserved.values()
        )
        / 10**6
    )
