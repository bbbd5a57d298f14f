"""The sets of objects that are installed together, in the order in which to apply them."""

from __future__ import annotations

from collections.abc import Iterable

import yaml

from netqos.cluster.manifests.account_limits import account_limits
from netqos.cluster.manifests.crds import crds
from netqos.cluster.manifests.flow_control import flow_control
from netqos.cluster.manifests.guards import guards
from netqos.cluster.manifests.installation import Installation
from netqos.cluster.manifests.rbac import controller_rbac, hub_role, user_roles
from netqos.cluster.manifests.webhooks import webhooks
from netqos.cluster.model.documents import Json


def cluster_objects(installation: Installation) -> list[Json]:
    """Build everything that a controller needs, except its namespace and its pods."""
    return [
        *crds(),
        *guards(),
        *account_limits(installation),
        *controller_rbac(installation),
        *flow_control(installation),
        *user_roles(),
        *webhooks(installation),
    ]


def hub_objects() -> list[Json]:
    """Build the objects for an API server that holds the projects and quotas of several clusters."""
    return [*crds(), *guards(), hub_role(), *user_roles()]


class _Dumper(yaml.SafeDumper):
    def ignore_aliases(self, data: object) -> bool:  # noqa: ARG002 the signature is PyYAML's
        return True


def to_yaml(documents: Iterable[Json]) -> str:
    """Format objects as one YAML stream, without anchors."""
    return yaml.dump_all(documents, Dumper=_Dumper, sort_keys=False, default_flow_style=None, width=116)
