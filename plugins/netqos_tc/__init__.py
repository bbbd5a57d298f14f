"""The tc backend: an HTB tree on each uplink and on an IFB, and one nft table that classifies packets into them."""

from __future__ import annotations

from netqos.backend import Backend, BackendContext


def create(context: BackendContext) -> Backend:
    """Create the backend. Raises `Rejected` with every problem in `backendOptions.tc`."""
    # Imported here so that the pure subpackages can be used without pyroute2 and the kernel modules.
    from netqos_tc.backend import TcBackend  # noqa: PLC0415

    return TcBackend(context)
