"""Raise the limits of an fq that another program owns, and put the original ones back.

The original limits are kept in the state directory, so that `netqosctl cleanup` finds them.
"""

from __future__ import annotations

from netqos.backend import StateStore
from netqos.backend.saved_roots import document_name
from netqos.linux.netlink import NetlinkSocket
from netqos_ebpf import fq
from netqos_ebpf.plan.objects import FQ_FLOW_LIMIT, FQ_LIMIT


def is_raised(state: StateStore, device: str) -> bool:
    """Check whether netqos has changed the limits of a device's fq."""
    return state.load(_document(device)) is not None


async def raise_limits(route: NetlinkSocket, state: StateStore, ifindex: int, device: str) -> None:
    """Save the limits and raise those that are too low. Raises `Retryable`."""
    queues = (await fq.read(route)).get(ifindex)
    if queues is not None and queues.is_foreign_fq and not queues.has_limits:
        state.save(_document(device), {"limit": queues.limit, "flow_limit": queues.flow_limit})
        limit, flow_limit = max(queues.limit or 0, FQ_LIMIT), max(queues.flow_limit or 0, FQ_FLOW_LIMIT)
        await fq.set_limits(route, ifindex, limit=limit, flow_limit=flow_limit)


async def restore_limits(route: NetlinkSocket, state: StateStore, ifindex: int, device: str) -> None:
    """Restore the saved limits, unless the qdisc has been replaced since. Raises `Retryable`."""
    queues = (await fq.read(route)).get(ifindex)
    is_as_raised = queues is not None and queues.is_foreign_fq and queues.has_limits
    match state.load(_document(device)):
        case {"limit": int(limit), "flow_limit": int(flow_limit)} if is_as_raised:
            await fq.set_limits(route, ifindex, limit=limit, flow_limit=flow_limit)
        case _:
            pass
    state.delete(_document(device))


def _document(device: str) -> str:
    return f"fq-limits-{document_name(device)}"
