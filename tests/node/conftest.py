"""Fixtures for netqos deployed as a DaemonSet in a single-node cluster."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from netqos.rig.traffic import Traffic
from testbed.apiserver.kube import Kube
from testbed.manifests import helm, kustomize
from testbed.node.cluster import NAMESPACE, Cluster
from testbed.node.footprint import footprint, wait_as_before
from testbed.node.pods import Pods
from testbed.node.programs import NodePrograms
from testbed.node.real_node import RealNode
from tests.apiserver.fixtures import needed
from tools.image import built_image, previous_image


@pytest.fixture(scope="session")
def image_archive() -> Path:
    """Build the checkout's image if necessary; skip the test if that is impossible."""
    return needed("image to test", built_image)


@pytest.fixture(scope="session")
def previous_archive() -> Path:
    """Build the image of an earlier commit."""
    return needed("earlier image to update from", previous_image)


@pytest.fixture(scope="session")
def cluster(node_programs: NodePrograms, image_archive: Path) -> Iterator[Cluster]:
    """Start a separate node with controllers and the netqos image, without deploying netqos."""
    with RealNode(node_programs, accounts=True) as node:
        node.containerd.import_image(image_archive)
        yield Cluster(node)


@pytest.fixture(scope="session")
def deployed(cluster: Cluster, renderer: Path) -> Iterator[Cluster]:
    """Deploy netqos. Teardown uninstalls it and checks that the node is unchanged."""
    cluster.warm_up_node()
    before = footprint(cluster.node)
    cluster.enable_levels()
    cluster.deploy(kustomize(renderer, "plain"))
    yield cluster
    cluster.uninstall(helm(renderer, NAMESPACE))
    cluster.remove_empty_folders()
    wait_as_before(cluster.node, before)


@pytest.fixture(scope="session")
def pair(deployed: Cluster) -> Iterator[Pods]:
    """Start one L1 pod and one L2 pod for the whole session."""
    kube = Kube(deployed.node.api, "pair", node=deployed.node.name)
    deployed.wait_for_account(kube.namespace)
    pods = Pods(deployed.node, kube)
    try:
        pods.start("quiet", labels={"koordinator.sh/qosClass": "LS"})
        pods.start("bulk", labels={"koordinator.sh/qosClass": "BE"})
        yield pods
    finally:
        pods.close()
        kube.close()


@pytest.fixture
def pods(pair: Pods) -> Iterator[Pods]:
    """Saturate both directions from the L2 pod. Teardown removes any pods that the test added."""
    stay = pair.names
    traffic = Traffic(pair)
    try:
        traffic.tcp("bulk").start()
        traffic.tcp("bulk", towards_pod=True).start()
        time.sleep(0.5)
        yield pair
    finally:
        traffic.stop()
        pair.delete(*pair.names - stay)
