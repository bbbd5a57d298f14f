"""Load API server credentials with the `kubernetes` client, from a service account or a kubeconfig.

The package is imported on first use. That takes about half a second, which nodes without Kubernetes and most
`netqosctl` commands need not spend.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from netqos.kube.tls import without_strict_x509
from netqos.settings.values import DEFAULT_NAMESPACE

SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")

POOL_SIZE = 8
"""Connections for three watches, three lists, Events and the Node's status annotation."""

SOCKET_OPTIONS = (
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 10),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 5),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3),
    (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 20_000),
)
"""Detect a dead peer within 25 s."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Credentials:
    """A server's URL, a urllib3 pool manager for it, the source of the authentication headers, and its CA file.

    The other fields repeat the pool's TLS and proxy settings, for clients that do not use urllib3.
    """

    url: str
    pool: Any
    headers: Callable[[], dict[str, str]]
    ca_file: object
    certificate_file: str | None = None
    key_file: str | None = None
    server_name: str | None = None
    proxy: str | None = None
    verifies: bool = True


def load_in_cluster() -> Credentials:
    """Load the pod's service account; raise `ConfigException` or `OSError` if it is incomplete.

    The kubelet rotates both files in place. The client rereads the token once a minute, and urllib3 rereads the CA for
    each connection.
    """
    from kubernetes import client  # noqa: PLC0415 - see the module docstring
    from kubernetes.config.incluster_config import InClusterConfigLoader  # noqa: PLC0415

    configuration = client.Configuration()
    loader: Any = InClusterConfigLoader
    loader(str(SERVICE_ACCOUNT / "token"), str(SERVICE_ACCOUNT / "ca.crt")).load_and_set(configuration)
    # The client would honour HTTPS_PROXY, but a proxy outside the cluster cannot reach a service address.
    configuration.proxy = None
    return _from_configuration(configuration)


def load_kubeconfig(path: Path) -> Credentials:
    """Load the current context of a kubeconfig; the client's exceptions propagate."""
    from kubernetes import client, config  # noqa: PLC0415 - see the module docstring

    loaders: Any = config
    configuration = client.Configuration()
    loaders.load_kube_config(str(path), client_configuration=configuration, persist_config=False)
    return _from_configuration(configuration)


def _from_configuration(configuration: Any) -> Credentials:
    from kubernetes import client  # noqa: PLC0415 - see the module docstring

    configuration.retries = False
    configuration.socket_options = list(SOCKET_OPTIONS)
    configuration.connection_pool_maxsize = POOL_SIZE

    def headers() -> dict[str, str]:
        # The client keeps a token file's trailing newline, which is invalid in a header.
        settings = configuration.auth_settings().values()
        return {setting["key"]: setting["value"].strip() for setting in settings if setting["in"] == "header"}

    pool = without_strict_x509(client.ApiClient(configuration).rest_client.pool_manager)
    return Credentials(
        url=configuration.host,
        pool=pool,
        headers=headers,
        ca_file=configuration.ssl_ca_cert,
        certificate_file=configuration.cert_file,
        key_file=configuration.key_file,
        server_name=configuration.tls_server_name,
        proxy=configuration.proxy if getattr(pool, "proxy", None) else None,
        verifies=bool(configuration.verify_ssl),
    )


def own_namespace() -> str:
    """Return the namespace of this process's pod, or the default one outside a pod."""
    try:
        return (SERVICE_ACCOUNT / "namespace").read_text(encoding="utf-8").strip()
    except OSError:
        return DEFAULT_NAMESPACE
