"""Attach the programs to devices, first on each hook: through tcx where possible, else as clsact filters.

Every answer is read from the kernel, so a program that another process removed or overtook is noticed.
"""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, Literal, TypeVar

from netqos.linux import bpf, namespaces
from netqos.linux.ebpf import tcx
from netqos.linux.ebpf.syscall import Descriptor, attempting, missing_capabilities
from netqos.linux.traffic_control import tc
from netqos.linux.traffic_control.clsact import (
    Clsact,
    IngressQdiscInTheWay,
    earliest_preference,
    program_name,
)
from netqos_ebpf.kernel.errors import DeviceGone, HookUnavailable, KernelError, MissingCapabilities
from netqos_ebpf.kernel.pins import Pins, inodes
from netqos_ebpf.kernel.values import Attachment, Program

_T = TypeVar("_T")
_PROGRAMS: Final = {program.value: program for program in Program}


def has_tcx() -> bool:
    """Check whether the kernel has tcx (Linux 6.6) and this process may use it."""
    return tcx.is_supported()


class Hooks:
    """The managed programs on devices.

    Methods work in the caller's network namespace, or in the one that the file `netns` refers to, which needs
    CAP_SYS_ADMIN. They raise `DeviceGone`, `HookUnavailable`, `ForeignPin`, `MissingCapabilities` or `KernelError`.
    """

    def __init__(self, pins: Pins | None, programs: Mapping[str, Descriptor], *, use_tcx: bool) -> None:
        """Use the caller's descriptors. Without `pins` a link would end with the process, so clsact is used."""
        self._pins = pins
        self._programs = programs
        self._known_links: dict[tuple[str, int], Attachment] = {}
        self._link_pins = pins if use_tcx and has_tcx() else None

    def attached(self, netns: Path | None = None) -> tuple[Attachment, ...]:
        """Return the managed programs on all devices of a namespace."""

        async def read(clsact: Clsact) -> tuple[Attachment, ...]:
            filters = [
                attachment
                for ifindex in await clsact.qdiscs()
                for hook in tc.HOOKS
                for attachment in await self._filters(clsact, ifindex, hook)
            ]
            return (*self._links(keeps=netns is None), *filters)

        return _run("list the attached BPF programs", netns, read)

    def attach(self, ifindex: int, program: Program, netns: Path | None = None) -> Attachment:
        """Attach the current program, first on its hook if possible. Change nothing if it is there already."""
        attempt = f"attach {program.value} to ifindex {ifindex}"
        if program.value not in self._programs:
            raise KernelError(attempt, errno.ENOENT, "the program is not loaded")
        descriptor = self._programs[program.value]

        async def change(clsact: Clsact) -> Attachment:
            if self._link_pins is not None:
                attachment = self._attach_link(self._link_pins, ifindex, program)
                await clsact.detach(ifindex, program.hook, program.value)
            else:
                await clsact.attach(
                    ifindex, program.hook, program.value, fd=descriptor.fd, program_id=descriptor.id
                )
                self._detach_link(ifindex, program)
                filters = await self._filters(clsact, ifindex, program.hook)
                attachment = next((candidate for candidate in filters if candidate.program is program), None)
            if attachment is None:
                raise KernelError(attempt, errno.ENOENT, "another process removed the program at once")
            return attachment

        return _run(attempt, netns, change)

    def detach(self, ifindex: int, program: Program, netns: Path | None = None) -> None:
        """Detach a program, if it is attached."""

        async def change(clsact: Clsact) -> None:
            self._detach_link(ifindex, program)
            await clsact.detach(ifindex, program.hook, program.value)

        with contextlib.suppress(DeviceGone):
            _run(f"detach {program.value} from ifindex {ifindex}", netns, change)

    def has_dead_links(self) -> bool:
        """Check for the pinned link of a deleted device of this namespace. A pod's own device goes with its peer."""
        with attempting("list the links of deleted devices"):
            return bool(self._dead_links(f"-{_namespace()}-"))

    def prune(self) -> None:
        """Remove the pinned links of deleted devices, in all namespaces."""
        with attempting("remove the links of deleted devices"):
            for path in self._dead_links():
                path.unlink()

    def _dead_links(self, in_name: str = "") -> list[Path]:
        """Opening a link is slow, so those that the last `attached` found count as alive."""
        if self._pins is None:
            return []
        unknown = (
            self._pins.links / name
            for name, inode in inodes(self._pins.links).items()
            if in_name in name and (name, inode) not in self._known_links
        )
        return [path for path, link in self._pins.opened(unknown) if not tcx.target(link)[1]]

    def _links(self, *, keeps: bool) -> Iterator[Attachment]:
        """Yield this namespace's links. Opening one is slow, so with `keeps` only its hook's order is read again."""
        if self._pins is None:
            return
        namespace = _namespace()
        known = self._known_links if keeps else {}
        found_links = {}
        for name, inode in sorted(inodes(self._pins.links).items()):
            attachment = _still_attached(known[name, inode]) if (name, inode) in known else None
            if attachment := attachment or self._open_link(self._pins, name, namespace):
                found_links[name, inode] = attachment
                yield attachment
        if keeps:
            self._known_links = found_links

    def _open_link(self, pins: Pins, name: str, namespace: int) -> Attachment | None:
        program = next((kind for kind in Program if name.startswith(f"{kind.value}-{namespace}-")), None)
        if program is None:
            return None
        attachment = None
        for _path, link in pins.opened([pins.links / name]):
            if name == _link_name(tcx.target(link)[1], program):
                attachment = self._link(link, program)
        return attachment

    def _link(self, link: Descriptor, program: Program) -> Attachment | None:
        program_id, ifindex = tcx.target(link)
        order = bpf.attached(ifindex, program.hook)
        if program_id not in order:
            return None
        is_first = order[0] == program_id
        return self._attachment(
            ifindex, program, "tcx", program_id, is_first=is_first, can_advance=not is_first
        )

    async def _filters(self, clsact: Clsact, ifindex: int, hook: str) -> list[Attachment]:
        attachments = []
        filters = await clsact.filters(ifindex, hook)
        for position, tc_filter in enumerate(filters):
            program = _PROGRAMS.get(program_name(tc_filter))
            if program is not None and program.hook == hook:
                # tcx programs run before filters.
                is_first = position == 0 and not bpf.attached(ifindex, hook)
                can_advance = position > 0 and earliest_preference(filters) <= filters[0].preference
                attachments.append(
                    self._attachment(
                        ifindex,
                        program,
                        "clsact",
                        tc_filter.program_id,
                        is_first=is_first,
                        can_advance=can_advance,
                    )
                )
        return attachments

    def _attachment(
        self,
        ifindex: int,
        program: Program,
        kind: Literal["tcx", "clsact"],
        program_id: int,
        *,
        is_first: bool,
        can_advance: bool = False,
    ) -> Attachment:
        current = self._programs.get(program.value)
        return Attachment(
            ifindex=ifindex,
            program=program,
            kind=kind,
            is_first=is_first,
            can_advance=can_advance,
            is_current=current is not None and current.id == program_id,
            program_id=program_id,
        )

    def _attach_link(self, pins: Pins, ifindex: int, program: Program) -> Attachment | None:
        path = pins.links / _link_name(ifindex, program)
        descriptor = self._programs[program.value]
        if link := pins.open(path):
            with contextlib.closing(link):
                attachment = self._link(link, program)
                if attachment is not None and attachment.ifindex == ifindex and attachment.is_first:
                    if not attachment.is_current:
                        tcx.swap(link, descriptor)
                    return self._attachment(ifindex, program, "tcx", descriptor.id, is_first=True)
                # A link cannot move, and a hook takes a program only once. Packets pass unshaped for a moment.
                tcx.detach(link)
                path.unlink()
        with contextlib.closing(tcx.attach(descriptor, ifindex, program.hook)) as link:
            link.pin(path)
            return self._link(link, program)

    def _detach_link(self, ifindex: int, program: Program) -> None:
        if self._pins is None:
            return
        path = self._pins.links / _link_name(ifindex, program)
        if link := self._pins.open(path):
            with contextlib.closing(link):
                tcx.detach(link)
            path.unlink()


def _still_attached(known: Attachment) -> Attachment | None:
    order = bpf.attached(known.ifindex, known.program.hook)
    is_unchanged = known.program_id in order and known.is_first == (order[0] == known.program_id)
    return known if is_unchanged else None


def _namespace() -> int:
    return Path("/proc/thread-self/ns/net").stat().st_ino


def _link_name(ifindex: int, program: Program) -> str:
    return f"{program.value}-{_namespace()}-{ifindex}"


def _run(attempt: str, netns: Path | None, action: Callable[[Clsact], Awaitable[_T]]) -> _T:
    """Run an action in a network namespace, and translate its errors."""
    try:
        return namespaces.run_in(netns, lambda route: action(Clsact(route)))
    except namespaces.CannotEnter as error:
        if error.errno == errno.ENOENT:
            raise DeviceGone("the network namespace does not exist", subject=str(netns)) from error
        raise HookUnavailable(
            f"cannot enter the network namespace: {error.strerror}",
            subject=str(netns),
            hint="grant CAP_SYS_ADMIN",
        ) from error
    except IngressQdiscInTheWay:
        raise HookUnavailable(
            f"cannot {attempt}: the device has an ingress qdisc, so it cannot get the clsact qdisc for an egress "
            "program",
            hint="remove the CNI bandwidth plugin, or use Linux 6.6 or later, which has tcx",
        ) from None
    except OSError as error:
        if error.errno == errno.ENODEV:
            raise DeviceGone(f"cannot {attempt}: the device does not exist") from error
        if error.errno == errno.EPERM:
            raise MissingCapabilities(missing_capabilities()) from error
        if error.errno in {errno.EOPNOTSUPP, errno.ERANGE}:  # a shared filter block; 64 tcx programs
            raise HookUnavailable(
                f"cannot {attempt}: {error.strerror}", hint="check the device's other filters and programs"
            ) from error
        raise KernelError(attempt, error.errno, str(error)) from error
