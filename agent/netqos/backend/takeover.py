"""Take over a device's root qdisc: decide whether that is allowed, save the original, and restore it.

`saved_roots` keeps the saved originals from getting lost in the meantime.
"""

from __future__ import annotations

from dataclasses import dataclass

from netqos.backend.api import StateStore
from netqos.backend.saved_roots import document_name
from netqos.errors import Retryable
from netqos.linux.netlink import KernelError, NetlinkSocket
from netqos.linux.traffic_control.qdiscs import delete_root, restore_root
from netqos.linux.traffic_control.root_qdisc import Root, is_lossy, takeover_obstacles, to_document
from netqos.model.health import Finding, warning


@dataclass(frozen=True, slots=True)
class Obstacle:
    """The reason why a device cannot get a backend's qdisc, and the next step."""

    reason: str
    hint: str


def obstacle(root: Root, device: str, *, backend: str, allowed: frozenset[str]) -> Obstacle | None:
    """Return why a backend must not replace a root qdisc, or None. `allowed` is the backend's option `takeover`."""
    if root.owner == backend:
        return None
    if root.owner:
        return Obstacle(
            f"the root qdisc {root.text} of {device} belongs to the {root.owner} backend",
            "wait until netqosd has removed that backend; if it stays, see its findings in `netqosctl status`",
        )
    if reasons := takeover_obstacles(root, allowed):
        needed = ", ".join(sorted({*allowed, *reasons}))
        return Obstacle(
            f"the root qdisc {root.text} of {device} is not replaced, because {' and '.join(reasons.values())}",
            f"delete the qdisc, or allow replacing it with backendOptions.{backend}.takeover: [{needed}]",
        )
    return None


def findings(root: Root, device: str) -> list[Finding]:
    """Warn if a root qdisc that is about to be replaced cannot be restored in full."""
    if root.owner or not is_lossy(root):
        return []
    message = (
        f"the root qdisc {root.text} is replaced as configured; its classes and filters cannot be restored"
    )
    return [warning("taken-over-root", device, message)]


def save(state: StateStore, device: str, *, observed: Root | None, planned: Root | None) -> None:
    """Persist the root qdisc that is about to be replaced. Raises `Retryable` if it is not the planned one."""
    if observed != planned:
        raise Retryable("the root qdisc changed after the plan was made; retrying")
    state.save(document_name(device), to_document(observed or Root(kind="noop", handle=0)))


async def restore(
    route: NetlinkSocket, state: StateStore, ifindex: int, device: str, *, original: Root | None
) -> KernelError | None:
    """Replace the managed root with the original or, if the kernel rejects that, the default. Return any error."""
    requests = restore_root(ifindex, original)
    errors = await route.write(requests, batch=len(requests))  # one batch, so a kill cannot split it
    if errors[0] is not None:
        await route.write([delete_root(ifindex)])
    state.delete(document_name(device))
    return next(filter(None, errors), None)
