"""Attach one BPF program that belongs to no backend to a hook of a pod's device or of an uplink.

The program must run before a CNI's, which may redirect the packet or end the hook. It is attached in one of two ways:

- By a tcx link (Linux 6.6). The link is not pinned, so it ends with the process.
- As a filter on a clsact qdisc. On a pod's device, that must exist anyway: a new qdisc would keep a CNI from adding
  its `ingress` qdisc. An uplink gets one, which goes with the last filter.
  A filter outlives a killed daemon, so the next start or `netqosctl cleanup` removes it. One inside a pod
  changes no packet, and stays until it is replaced, or goes with the backend's qdisc or with the pod.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from netqos.linux import bpf, namespaces, netlink
from netqos.linux.ebpf import tcx
from netqos.linux.ebpf.syscall import Descriptor, open_programs
from netqos.linux.netlink import NetlinkSocket
from netqos.linux.reader import READ_ERRORS
from netqos.linux.traffic_control import tc
from netqos.linux.traffic_control.clsact import (
    Clsact,
    deletion_request,
    direct_action,
    earliest_preference,
    filter_request,
)

_T = TypeVar("_T")

_LATE_PREFERENCE: Final = 65105
"""Just before the tc backend's redirect."""


class Program(NamedTuple):
    """A program's name, and its hook: what leaves the host-side device by `egress` is what the pod receives.

    The program runs first, or with `follows_backend` directly after the ebpf backend's program. With
    `adds_clsact`, a device that needs that qdisc gets one.
    """

    name: str
    hook: str
    follows_backend: bool = False
    adds_clsact: bool = False


class Device(NamedTuple):
    """A device of the node, or of the network namespace that the file `netns` refers to."""

    ifindex: int
    netns: Path | None = None


class Place(NamedTuple):
    """Where on a device a filter is."""

    hook: str
    preference: int
    handle: int


class Position(NamedTuple):
    """The ids of the foreign programs that run before a program, and whether it wrongly runs before the backend's.

    With `is_next_to_backend`, the backend's program runs directly before it.
    """

    after_foreign: tuple[int, ...]
    is_before_backend: bool
    is_next_to_backend: bool


@dataclass(slots=True, kw_only=True)
class Attachment:
    """One program on one device.

    `attach` fills in `link` or `place` as soon as there is something to undo, and then the `position` that it got.
    """

    program: Program
    loaded: Descriptor
    device: Device
    filter_handle: int
    link: Descriptor | None = None
    place: Place | None = None
    position: Position | None = None


async def attach(route: NetlinkSocket, attachment: Attachment, *, has_tcx: bool) -> None:
    """Attach the program. Raises OSError, after which the caller calls `detach`."""
    ifindex = attachment.device.ifindex
    program = attachment.program

    async def add(socket: NetlinkSocket) -> None:
        backends = open_programs() if program.follows_backend else {}
        filters = await Clsact(socket).filters(ifindex, program.hook) if program.follows_backend else []
        # Every tcx program runs before every filter.
        if has_tcx and not any(entry.program_id in backends for entry in filters):
            after_id = next(
                (linked for linked in bpf.attached(ifindex, program.hook) if linked in backends), 0
            )
            attachment.link = await asyncio.to_thread(
                tcx.attach, attachment.loaded, ifindex, program.hook, after_id=after_id
            )
        else:
            await _add_filter(socket, attachment, filters, backends)
        attachment.position = await _read_position(socket, attachment)

    await _run(route, attachment.device, add)


async def _add_filter(
    route: NetlinkSocket, attachment: Attachment, filters: list[tc.Filter], backends: Mapping[int, Descriptor]
) -> None:
    """Add the program as a filter. `filters` are those of its hook, and `backends` the programs that it may follow.

    Among the filters of one preference, the newest runs first. So the only way between the backend's filter and a CNI's
    is to go before both, and to add the backend's again.
    """
    ifindex = attachment.device.ifindex
    hook = attachment.program.hook
    backends_filter = next((entry for entry in filters if entry.program_id in backends), None)
    has_cni_program = any(entry.program_id and not entry.program.startswith("netqos_") for entry in filters)
    handle = attachment.filter_handle
    if attachment.program.adds_clsact:
        clsact = Clsact(route)
        handle |= tc.MANAGED_CLSACT_FLAG if await clsact.ensure_qdisc(ifindex, hook) else 0
        earliest = earliest_preference(await clsact.filters(ifindex, hook))
        preference = backends_filter.preference if backends_filter else earliest
    elif attachment.program.follows_backend and not has_cni_program:
        preference = _LATE_PREFERENCE
    else:
        preference = backends_filter.preference if backends_filter else 1
    attachment.place = Place(hook, preference, handle)
    options = direct_action(attachment.loaded.fd, tc.COUNTING_NAME)
    request = filter_request(
        ifindex, hook, options, flags=netlink.CREATE, handle=handle, preference=preference
    )
    (failure,) = await route.write([request])
    if failure is not None:
        raise OSError(failure.code, failure.message)
    if backends_filter and preference != _LATE_PREFERENCE:
        await Clsact(route).move_first(
            ifindex, hook, backends_filter, fd=backends[backends_filter.program_id].fd
        )


async def has_moved(route: NetlinkSocket, attachment: Attachment) -> bool:
    """Check whether the program has left its hook, or has another position than it got."""
    try:
        position = await _run(route, attachment.device, lambda socket: _read_position(socket, attachment))
    except READ_ERRORS:  # the device or its namespace has gone
        return True
    return position is None or position != attachment.position


async def _read_position(route: NetlinkSocket, attachment: Attachment) -> Position | None:
    ifindex = attachment.device.ifindex
    program = attachment.program
    own_ids = open_programs().keys()
    filters = await Clsact(route).dump_filters(ifindex, program.hook)
    order = [
        *bpf.attached(ifindex, program.hook, with_unlisted=True),
        *(entry.program_id for entry in filters if entry.program_id and not entry.chain),
    ]
    if attachment.loaded.id not in order:
        return None
    index = order.index(attachment.loaded.id)
    backend_ids = own_ids - bpf.UNLISTED if program.follows_backend else set()
    return Position(
        after_foreign=tuple(earlier for earlier in order[:index] if earlier not in own_ids),
        is_before_backend=not backend_ids.isdisjoint(order[index:]),
        is_next_to_backend=not backend_ids.isdisjoint(order[:index][-1:]),
    )


async def detach(route: NetlinkSocket, attachment: Attachment) -> None:
    """Undo `attach`. A filter that has gone with its qdisc, device or namespace is no failure."""
    if attachment.link is not None:
        await asyncio.to_thread(attachment.link.close)
    if attachment.place is not None:
        places = [attachment.place]
        with contextlib.suppress(namespaces.CannotEnter):
            await _run(
                route, attachment.device, lambda socket: _delete(socket, attachment.device.ifindex, places)
            )


async def find_filters(route: NetlinkSocket, ifindex: int, handle: int) -> list[Place]:
    """Return the places of a device's filters with this handle, also if another release has added them."""
    return [
        Place(hook, entry.preference, entry.handle)
        for hook in tc.HOOKS
        for entry in await Clsact(route).dump_filters(ifindex, hook)
        if entry.program == tc.COUNTING_NAME and entry.handle & ~tc.MANAGED_CLSACT_FLAG == handle
    ]


async def remove_filters(route: NetlinkSocket, ifindex: int, handle: int) -> None:
    """Delete a device's filters with this handle. Failures are ignored, because the device may have gone."""
    with contextlib.suppress(*READ_ERRORS):
        await _delete(route, ifindex, await find_filters(route, ifindex, handle))


async def _run(route: NetlinkSocket, device: Device, action: Callable[[NetlinkSocket], Awaitable[_T]]) -> _T:
    """Run an action with a socket in the device's namespace. `route` is the node's."""
    if device.netns is None:
        return await action(route)
    return await asyncio.to_thread(namespaces.run_in, device.netns, action)


async def _delete(route: NetlinkSocket, ifindex: int, places: list[Place]) -> None:
    """Delete the filters, and the qdisc if netqos has added it and no other filter uses it."""
    await route.write(
        [
            deletion_request(ifindex, place.hook, handle=place.handle, preference=place.preference)
            for place in places
        ]
    )
    if any(place.handle & tc.MANAGED_CLSACT_FLAG for place in places):
        with contextlib.suppress(OSError):  # the qdisc or its device has gone
            await Clsact(route).delete_unused_qdisc(ifindex)
