"""The controller's options, as given by its flags (docs/cluster/reference.md), and the agent's configuration file."""

from __future__ import annotations

from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

from netqos.cluster.model.keys import EXEMPT_NAMESPACES
from netqos.settings.loader import parse_documents
from netqos.settings.values import DEFAULT_NAMESPACE, Settings
from netqos.sources.config_files import read_documents

TRUSTED_CONTROLLERS = ("system:serviceaccount:kube-system:*", "system:kube-controller-manager")


class Address(NamedTuple):
    """A listen address. An empty host means all addresses."""

    host: str
    port: int

    def __str__(self) -> str:
        """Format as the flags take it."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The flags. None or an empty string means that the flag is not given. `namespace` is always exempt."""

    kubeconfig: Path | None = None
    namespace: str = DEFAULT_NAMESPACE
    config: Path | None = None
    listen: Address = Address("", 9443)  # noqa: RUF009 immutable
    expander_listen: Address | None = None
    metrics_listen: Address | None = Address("", 9470)  # noqa: RUF009 immutable
    tls_dir: Path | None = None
    client_ca: Path | None = None
    webhook_url: str = ""
    hub_kubeconfig: Path | None = None
    cluster_name: str = "default"
    nodeslos: str = "auto"
    placement: str = "auto"
    spread_from_bps: int = 100_000_000
    trusted_controllers: tuple[str, ...] = TRUSTED_CONTROLLERS
    max_evictions: int = 5
    mode: str = "enforce"
    exempt_namespaces: frozenset[str] = frozenset(EXEMPT_NAMESPACES)
    proxy_namespaces: frozenset[str] = frozenset({"kube-system"})
    lease_duration_s: float = 15.0
    log_level: str = "info"
    log_format: str = "auto"

    def __post_init__(self) -> None:
        object.__setattr__(self, "exempt_namespaces", frozenset({*self.exempt_namespaces, self.namespace}))

    @property
    def is_enforcing(self) -> bool:
        """Whether requests are refused and pods evicted or deleted, instead of only warned about."""
        return self.mode == "enforce"

    def is_trusted(self, username: str) -> bool:
        """Return whether a user is a controller whose objects are charged to their owners."""
        return any(fnmatchcase(username, pattern) for pattern in self.trusted_controllers)


def load_settings(path: Path | None) -> Settings:
    """Read the agent's configuration file and its conf.d, or return the defaults. Raise `Rejected` if it is invalid."""
    return Settings() if path is None else parse_documents(read_documents(path))
