"""TLS verification that accepts the CAs of real clusters.

On Python 3.13 and later urllib3 sets `VERIFY_X509_STRICT`, which rejects a CA without key usage or key identifiers.
MicroK8s and older EKS and GKE clusters have such CAs, and Go clients accept them. Only that flag is cleared: the chain,
the validity period and the host name are still verified.
"""

from __future__ import annotations

import ssl
from typing import Any

from urllib3.connection import HTTPSConnection
from urllib3.util import create_urllib3_context, resolve_cert_reqs


def _context_for(connection: HTTPSConnection) -> ssl.SSLContext:
    context = create_urllib3_context(cert_reqs=resolve_cert_reqs(connection.cert_reqs))
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if not (connection.ca_certs or connection.ca_cert_dir or connection.ca_cert_data):
        context.load_default_certs()
    return context


def without_strict_x509(manager: Any) -> Any:
    """Clear the flag for all HTTPS connections of an unused urllib3 pool manager, and return the manager."""
    # The base classes depend on the manager: a SOCKS proxy has its own.
    pool = manager.pool_classes_by_scheme["https"]

    def connect(self: HTTPSConnection) -> None:
        # One context per connection: urllib3 adds the CA file to it, so a shared one would keep trusting a removed CA.
        self.ssl_context = _context_for(self)
        pool.ConnectionCls.connect(self)

    connection = type(pool.ConnectionCls.__name__, (pool.ConnectionCls,), {"connect": connect})
    manager.pool_classes_by_scheme = {
        **manager.pool_classes_by_scheme,
        "https": type(pool.__name__, (pool,), {"ConnectionCls": connection}),
    }
    return manager
