"""Raise the limits of an fq that another program owns, and put the original ones back.

The original limits are kept in the state directory, so that `netqosctl cleanup` finds them.
"""

from __future__ import annotations

from netqos.backend import StateStore
from netqos.backend.saved_roots import document_name
from netqos.linux.netlink import NetlinkSocket
from netqos_ebpf import fq
from netqos_ebpf.plan.objects import Queues


def is_raised(state: StateStore, device: str) -> bool:
    """Check whether netqos has changed the limits of a device's fq."""
    return state.load(_document(device)) is not None


async def raise_limits(route: NetlinkSocket, state: StateStore, ifindex: int, device: str) -> None:
    """Save the limits and raise those that are too low. Raises `Retryable`."""
    queues = (await fq.read(route)).get(ifindex)
    if queues is not None and queues.is_foreign_fq and not queues.is_ready:
        state.save(_document(device), _original(state, device, queues)._asdict())
        await fq.set_limits(route, ifindex, fq.Limits(*map(max, _current(queues), fq.Limits())))


async def restore_limits(route: NetlinkSocket, state: StateStore, ifindex: int, device: str) -> None:
    """Restore the saved limits, unless the qdisc has been replaced since. Raises `Retryable`."""
    queues = (await fq.read(route)).get(ifindex)
    if queues is not None and queues.is_foreign_fq and queues.has_limits:
        await fq.set_limits(route, ifindex, _original(state, device, queues))
    state.delete(_document(device))


def _current(queues: Queues) -> fq.Limits:
    return fq.Limits(queues.limit or 0, queues.flow_limit or 0, queues.orphan_mask or 0)


def _original(state: StateStore, device: str, queues: Queues) -> fq.Limits:
    """Return the saved limits while the qdisc is the one that was raised. Releases before 0.4.0 saved no mask."""
    saved = state.load(_document(device))
    if not queues.has_limits or not isinstance(saved, dict):
        return _current(queues)
    known = {key: saved[key] for key in fq.Limits._fields if isinstance(saved.get(key), int)}
    return _current(queues)._replace(**known)


def _document(device: str) -> str:
    return f"fq-limits-{document_name(device)}"
