"""Detect whether Koordinator controls the NodeSLOs of a cluster, with no rights beyond those of `slo apply`."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.kube.client import Connection
from netqos.kube.nodeslo import NODESLOS
from netqos.kube.responses import RequestFailed, read_object, read_page

PROPOSAL_FIELD = "networkQOSStrategy"

_MANAGERS = ("koord-manager", "koordinator-manager")
_SAMPLE = 10
_PROBE = {
    "apiVersion": "slo.koordinator.sh/v1alpha1",
    "kind": "NodeSLO",
    "metadata": {"generateName": "netqosctl-dry-run-"},
    "spec": {PROPOSAL_FIELD: {"enable": False}},
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Koordinator:
    """Signs of Koordinator. `prunes`: the CRD drops `PROPOSAL_FIELD`. `manages`: koord-manager wrote a NodeSLO."""

    prunes: bool
    manages: bool

    @property
    def is_present(self) -> bool:
        """Whether there is either sign; the CRD that netqos ships prunes nothing."""
        return self.prunes or self.manages


def detect_koordinator(connection: Connection) -> Koordinator:
    """Look for both signs; nothing is stored. A failed request counts as no sign, and the apply reports its cause."""
    return Koordinator(prunes=_prunes(connection), manages=_manages(connection))


def _prunes(connection: Connection) -> bool:
    """Create an object as a dry run: reading the CRD itself would take another right."""
    try:
        response = connection.request("POST", NODESLOS, query={"dryRun": "All"}, body=_PROBE)
        try:
            spec = read_object(response.read_all(), "NodeSLO").get("spec")
        finally:
            response.close()
    except RequestFailed:
        return False
    return not isinstance(spec, dict) or PROPOSAL_FIELD not in spec


def _manages(connection: Connection) -> bool:
    """Check the field managers of a few objects: koord-manager writes one for every node."""
    items: list[object] = []
    try:
        response = connection.request("GET", NODESLOS, query={"limit": _SAMPLE})
        try:
            read_page(response.pieces(), "NodeSLO", items.append)
        finally:
            response.close()
    except RequestFailed:
        return False
    return any(map(is_managed, items))


def is_managed(item: object) -> bool:
    """Check whether koord-manager is among the field managers of a NodeSLO."""
    match item:
        case {"metadata": {"managedFields": list(entries)}}:
            return any(isinstance(entry, dict) and entry.get("manager") in _MANAGERS for entry in entries)
        case _:
            return False
