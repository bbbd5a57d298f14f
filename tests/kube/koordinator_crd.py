"""A small stand-in for Koordinator's NodeSLO CRD.

It differs from the CRD in daemonset/crd in the ways that Koordinator's does: a missing request defaults to 0 and a
missing limit to 100, unknown fields such as `networkQOSStrategy` are pruned, and it has fields of other features.
"""

from __future__ import annotations

from testbed.apiserver.client import Api, Document
from testbed.apiserver.crds import CRDS, is_served
from testbed.waiting import wait_until

NAME = "nodeslos.slo.koordinator.sh"


def koordinator_crd() -> Document:
    """Return the CRD as a new document."""
    classes = ("lsrClass", "lsClass", "beClass", "systemClass", "cgroupRoot")
    spec = _object(
        resourceQOSStrategy=_object(
            policies=_object(cpuPolicy={"type": "string"}, netQOSPolicy={"type": "string"}),
            **{name: _qos_class() for name in classes},
        ),
        systemStrategy=_object(totalNetworkBandwidth=_amount(), minFreeKbytesFactor={"type": "integer"}),
    )
    version = {
        "name": "v1alpha1",
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": _object(spec=spec, status={"type": "object"})},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": NAME},
        "spec": {
            "group": "slo.koordinator.sh",
            "scope": "Cluster",
            "names": {
                "plural": "nodeslos",
                "singular": "nodeslo",
                "kind": "NodeSLO",
                "listKind": "NodeSLOList",
            },
            "versions": [version],
        },
    }


def install_koordinator_crd(api: Api) -> None:
    """Create the CRD on a server that has no NodeSLO CRD, and wait until NodeSLOs are served."""
    api.create(CRDS, koordinator_crd())
    wait_until(lambda: is_served(api))


def _qos_class() -> Document:
    return _object(
        cpuQOS=_object(enable={"type": "boolean"}, groupIdentity={"type": "integer"}),
        networkQOS=_object(
            enable={"type": "boolean"},
            ingressRequest=_amount(default=0),
            ingressLimit=_amount(default=100),
            egressRequest=_amount(default=0),
            egressLimit=_amount(default=100),
        ),
    )


def _amount(**more: object) -> Document:
    return {"anyOf": [{"type": "integer"}, {"type": "string"}], "x-kubernetes-int-or-string": True, **more}


def _object(**properties: Document) -> Document:
    return {"type": "object", "properties": properties}
