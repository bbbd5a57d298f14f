"""Attach BPF programs as cls_bpf filters on clsact qdiscs: `tc filter add dev X ingress prio 1 bpf da`.

A filter's name marks it as managed, and records whether netqos added the qdisc. So the next daemon learns from the
kernel alone what to remove. Attribute numbers are from include/uapi/linux/pkt_cls.h.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from typing import Final

from pyroute2.netlink import nla, rtnl

from netqos.linux import netlink
from netqos.linux.netlink import NetlinkSocket, Request, RequestFailed, build, encode
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.qdiscs import dump_qdiscs

_DIRECT_ACTION: Final = 1
_NEW: Final = netlink.CREATE | netlink.EXCLUSIVE
_FIRST_HANDLE: Final = 0x4E51  # see `tc.SHARED_HANDLE`


class _DirectActionOptions(nla):  # type: ignore[misc]  # pyroute2 has no types
    nla_map = ((6, "TCA_BPF_FD", "uint32"), (7, "TCA_BPF_NAME", "asciiz"), (8, "TCA_BPF_FLAGS", "uint32"))


class IngressQdiscInTheWay(FileExistsError):
    """The device has an `ingress` qdisc, so it cannot get the clsact qdisc that an egress program needs."""


def direct_action(fd: int, name: str) -> bytes:
    """Encode the options of a filter whose program returns the verdict."""
    return encode(build(_DirectActionOptions, TCA_BPF_FD=fd, TCA_BPF_NAME=name, TCA_BPF_FLAGS=_DIRECT_ACTION))


def program_name(entry: tc.Filter) -> str:
    """Return the name under which `Clsact.attach` attached a filter. Packets never reach other chains by themselves."""
    return "" if entry.chain else entry.program.removesuffix(tc.MANAGED_CLSACT_SUFFIX)


def earliest_preference(filters: Iterable[tc.Filter]) -> int:
    """Return the lowest preference that a new program can have beside a hook's filters.

    Filters of one preference must have the same kind and protocol. Among them, the newest runs first.
    """
    taken = {
        tc_filter.preference
        for tc_filter in filters
        if tc_filter.chain == 0 and (tc_filter.kind, tc_filter.protocol) != ("bpf", tc.ALL_PROTOCOLS)
    }
    return next(candidate for candidate in itertools.count(1) if candidate not in taken)


def _free_handle(filters: Iterable[tc.Filter]) -> int:
    taken = {tc_filter.handle for tc_filter in filters}
    return next(candidate for candidate in itertools.count(_FIRST_HANDLE) if candidate not in taken)


def filter_request(
    ifindex: int, hook: str, options: bytes, *, flags: int, handle: int, preference: int
) -> Request:
    """Add or replace a BPF filter for all protocols."""
    return tc_requests.request(
        rtnl.RTM_NEWTFILTER,
        flags,
        ifindex,
        handle=handle,
        parent=tc.HOOKS[hook],
        info=tc_requests.filter_info(preference, tc.ALL_PROTOCOLS),
        kind="bpf",
        options=options,
    )


def deletion_request(
    ifindex: int, hook: str, *, handle: int, preference: int, protocol: int = tc.ALL_PROTOCOLS
) -> Request:
    """Delete a BPF filter."""
    return tc_requests.request(
        rtnl.RTM_DELTFILTER,
        0,
        ifindex,
        handle=handle,
        parent=tc.HOOKS[hook],
        info=tc_requests.filter_info(preference, protocol),
        kind="bpf",
    )


class Clsact:
    """Reads and changes filters in the socket's network namespace. A request that the kernel rejects raises OSError."""

    def __init__(self, route: NetlinkSocket) -> None:
        """The caller closes the socket."""
        self._route = route

    async def qdiscs(self) -> dict[int, str]:
        """Return `clsact` or `ingress` for each ifindex that has such a qdisc."""
        bodies = (
            body for body in await self._dump(dump_qdiscs()) if tc.TCMSG.unpack_from(body)[3] == tc.CLSACT
        )
        return {qdisc.device: qdisc.kind for qdisc in map(tc.decode_qdisc, bodies)}

    async def filters(self, ifindex: int, hook: str) -> list[tc.Filter]:
        """Return a hook's filters in the order in which they run. An `ingress` qdisc lists its own for both hooks."""
        listed = tc.without_counting(await self.dump_filters(ifindex, hook))
        return sorted((entry for entry in listed if entry.handle), key=lambda entry: entry.chain)

    async def dump_filters(self, ifindex: int, hook: str) -> list[tc.Filter]:
        """Return all that the kernel lists for a hook, with the counting and window programs that `filters` omits."""
        bodies = await self._dump(tc_requests.dump_filters(ifindex, tc.HOOKS[hook]))
        return [tc.decode_filter(body) for body in bodies]

    async def attach(
        self, ifindex: int, hook: str, name: str, *, fd: int, program_id: int = 0, owns_qdisc: bool = False
    ) -> None:
        """Make a program run as early as possible, without a moment in which none of that name runs.

        `name` starts with `netqos_`. A filter that already runs `program_id` is kept. `owns_qdisc` says that netqos
        added the qdisc, although the filter that recorded this has been deleted.
        """
        added_qdisc = await self.ensure_qdisc(ifindex, hook) or owns_qdisc
        filters = [tc_filter for tc_filter in await self.filters(ifindex, hook) if tc_filter.chain == 0]
        own = [tc_filter for tc_filter in filters if program_name(tc_filter) == name]
        preference = earliest_preference(filters)
        leader = next((tc_filter for tc_filter in filters if tc_filter.preference == preference), None)
        if leader is not None and leader in own:
            own.remove(leader)
            flags = netlink.REPLACE
            handle = leader.handle
        else:
            flags = _NEW
            handle = _free_handle(filters)
        if leader is None or leader.program_id != program_id:
            options = direct_action(fd, name + (tc.MANAGED_CLSACT_SUFFIX if added_qdisc else ""))
            await self._write(
                filter_request(ifindex, hook, options, flags=flags, handle=handle, preference=preference)
            )
        await self._delete(ifindex, hook, own)

    async def move_first(self, ifindex: int, hook: str, moved: tc.Filter, *, fd: int) -> None:
        """Make a filter the first of its preference, by adding its program `fd` again and then deleting the filter."""
        handle = _free_handle(await self.filters(ifindex, hook))
        options = direct_action(fd, moved.program)
        await self._write(
            filter_request(ifindex, hook, options, flags=_NEW, handle=handle, preference=moved.preference)
        )
        await self._delete(ifindex, hook, [moved])

    async def detach(self, ifindex: int, hook: str, name: str) -> None:
        """Delete the program's filters, and the qdisc if netqos added it and no other filter uses it."""
        own = [
            tc_filter for tc_filter in await self.filters(ifindex, hook) if program_name(tc_filter) == name
        ]
        await self._delete(ifindex, hook, own)
        if any(own_filter.marks_managed_clsact for own_filter in own) and not await self.all_filters(ifindex):
            await self._write(tc_requests.delete_clsact(ifindex))

    async def all_filters(self, ifindex: int) -> list[tc.Filter]:
        """Return the filters of both hooks."""
        return [tc_filter for hook in tc.HOOKS for tc_filter in await self.filters(ifindex, hook)]

    async def _delete(self, ifindex: int, hook: str, filters: Iterable[tc.Filter]) -> None:
        for tc_filter in filters:
            await self._write(
                deletion_request(
                    ifindex,
                    hook,
                    handle=tc_filter.handle,
                    preference=tc_filter.preference,
                    protocol=tc_filter.protocol,
                )
            )

    async def ensure_qdisc(self, ifindex: int, hook: str) -> bool:
        """Add a clsact qdisc unless there is one. Return whether netqos added it, now or earlier."""
        try:
            await self._write(tc_requests.make_clsact(ifindex))
        except FileExistsError as error:
            if hook == "egress" and (await self.qdiscs()).get(ifindex) == "ingress":
                raise IngressQdiscInTheWay(error.errno, "the device has an ingress qdisc") from None
            return any(tc_filter.marks_managed_clsact for tc_filter in await self._dump_both_hooks(ifindex))
        return True

    async def delete_unused_qdisc(self, ifindex: int) -> None:
        """Delete the device's clsact qdisc if it has no filter at all."""
        if not any(tc_filter.handle for tc_filter in await self._dump_both_hooks(ifindex)):
            await self._write(tc_requests.delete_clsact(ifindex))

    async def _dump_both_hooks(self, ifindex: int) -> list[tc.Filter]:
        return [tc_filter for hook in tc.HOOKS for tc_filter in await self.dump_filters(ifindex, hook)]

    async def _dump(self, request: Request) -> list[bytes]:
        try:
            return [message.body for message in await self._route.dump(request)]
        except RequestFailed as failure:
            raise OSError(failure.refused.code, failure.refused.message) from failure

    async def _write(self, request: Request) -> None:
        (failure,) = await self._route.write([request])
        if failure is not None:
            raise OSError(failure.code, failure.message)
