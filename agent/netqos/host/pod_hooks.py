"""Attach one BPF program that belongs to no backend to a hook of a pod's device.

The program must run before a CNI's, which may redirect the packet or end the hook. It is attached in one of two ways:

- By a tcx link (Linux 6.6). The link is not pinned, so it ends with the process.
- As a filter on a clsact qdisc that exists anyway: a new qdisc would keep a CNI from adding its `ingress` qdisc.
  A filter outlives a killed daemon, so the next start or `netqosctl cleanup` removes it. One inside a pod is replaced
  by the next start, or goes with the backend's qdisc.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from pyroute2.netlink import rtnl

from netqos.linux import bpf, namespaces, netlink
from netqos.linux.ebpf import tcx
from netqos.linux.ebpf.syscall import Descriptor, open_programs
from netqos.linux.netlink import NetlinkSocket, Request
from netqos.linux.reader import READ_ERRORS
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.clsact import Clsact, direct_action

_LATE_PREFERENCE: Final = 65105
"""Just before the tc backend's redirect."""


class Program(NamedTuple):
    """A program's name, and its hook: what leaves the host-side device by `egress` is what the pod receives.

    The program runs first, or with `follows_backend` directly after the ebpf backend's program.
    """

    name: str
    hook: str
    follows_backend: bool = False


class Device(NamedTuple):
    """A device of the node, or of the network namespace that the file `netns` refers to."""

    ifindex: int
    netns: Path | None = None


class Place(NamedTuple):
    """Where on a device a filter is."""

    hook: str
    preference: int


@dataclass(slots=True, kw_only=True)
class Attachment:
    """One program on one device. `attach` fills in either `link` or `place` as soon as there is something to undo."""

    device: Device
    filter_handle: int
    link: Descriptor | None = None
    place: Place | None = None

    @property
    def is_host_filter(self) -> bool:
        """Whether it is a filter on a device of the node."""
        return self.place is not None and self.device.netns is None


async def attach(
    route: NetlinkSocket, attachment: Attachment, program: Program, loaded: Descriptor, *, has_tcx: bool
) -> None:
    """Attach the program `loaded`. Raises OSError, after which the caller calls `detach`."""
    ifindex = attachment.device.ifindex

    async def add(socket: NetlinkSocket) -> None:
        clsact = Clsact(socket)
        backends = open_programs() if program.follows_backend else {}
        filters = await clsact.filters(ifindex, program.hook) if program.follows_backend else []
        backends_filter = next((entry for entry in filters if entry.program_id in backends), None)
        if has_tcx and backends_filter is None:  # every tcx program runs before every filter
            linked = bpf.attached(ifindex, program.hook)
            after_id = next((identity for identity in linked if identity in backends), 0)
            attachment.link = await asyncio.to_thread(
                tcx.attach, loaded, ifindex, program.hook, after_id=after_id
            )
            return

        # Among the filters of one preference, the newest runs first. So the only way between the backend's filter and
        # a CNI's is to go before both, and to add the backend's again.
        has_cni_program = any(
            entry.program_id and not entry.program.startswith("netqos_") for entry in filters
        )
        if program.follows_backend and not has_cni_program:
            attachment.place = Place(program.hook, _LATE_PREFERENCE)
        else:
            attachment.place = Place(program.hook, backends_filter.preference if backends_filter else 1)
        options = direct_action(loaded.fd, tc.COUNTING_NAME)
        (failure,) = await socket.write(
            [_request(ifindex, attachment.filter_handle, attachment.place, options)]
        )
        if failure is not None:
            raise OSError(failure.code, failure.message)
        if backends_filter and has_cni_program:
            fd = backends[backends_filter.program_id].fd
            await clsact.move_first(ifindex, program.hook, backends_filter, fd=fd)

    await _run(route, attachment.device, add)


async def detach(route: NetlinkSocket, attachment: Attachment) -> None:
    """Undo `attach`. A filter that has gone with its qdisc, device or namespace is no failure."""
    if attachment.link is not None:
        await asyncio.to_thread(attachment.link.close)
    if attachment.place is not None:
        request = _request(attachment.device.ifindex, attachment.filter_handle, attachment.place)
        with contextlib.suppress(namespaces.CannotEnter):
            await _run(route, attachment.device, lambda socket: socket.write([request]))


async def find_filters(route: NetlinkSocket, ifindex: int, handle: int) -> list[Place]:
    """Return the places of a device's filters with this handle, also if another release has added them."""
    places = []
    for hook, parent in tc.HOOKS.items():
        for message in await route.dump(tc_requests.dump_filters(ifindex, parent)):
            entry = tc.decode_filter(message.body)
            if entry.program == tc.COUNTING_NAME and entry.handle == handle:
                places.append(Place(hook, entry.preference))
    return places


async def remove_filters(route: NetlinkSocket, ifindex: int, handle: int) -> None:
    """Delete a device's filters with this handle. Failures are ignored, because the device may have gone."""
    with contextlib.suppress(*READ_ERRORS):
        places = await find_filters(route, ifindex, handle)
        await route.write([_request(ifindex, handle, place) for place in places])


async def _run(
    route: NetlinkSocket, device: Device, action: Callable[[NetlinkSocket], Awaitable[object]]
) -> None:
    """Run an action with a socket in the device's namespace. `route` is the node's."""
    if device.netns is None:
        await action(route)
    else:
        await asyncio.to_thread(namespaces.run_in, device.netns, action)


def _request(ifindex: int, handle: int, place: Place, options: bytes = b"") -> Request:
    """Add a filter, or without `options` delete it."""
    return tc_requests.request(
        rtnl.RTM_NEWTFILTER if options else rtnl.RTM_DELTFILTER,
        netlink.CREATE if options else 0,
        ifindex,
        handle=handle,
        parent=tc.HOOKS[place.hook],
        info=tc_requests.filter_info(place.preference, tc.ALL_PROTOCOLS),
        kind="bpf",
        options=options,
    )
