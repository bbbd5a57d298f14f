"""The ebpf backend: programs on the uplinks and pod devices that pace or police packets, and lend between levels."""

from __future__ import annotations

from netqos.backend import Backend, BackendContext


def create(context: BackendContext) -> Backend:
    """Create the backend. Raises `Rejected` with every problem in `backendOptions.ebpf`."""
    # Imported here so that the pure subpackage can be used without pyroute2.
    from netqos_ebpf.backend import EbpfBackend  # noqa: PLC0415

    return EbpfBackend(context)
