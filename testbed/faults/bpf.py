"""Attach minimal foreign eBPF programs in kernel tests.

Programs are attached with BPF links in the calling thread's network namespace. Closing the descriptors detaches and
unloads them.
"""

from __future__ import annotations

import os
import struct
from types import TracebackType
from typing import Final, Self

from netqos.linux import bpf

_MAP_CREATE = 0
_LINK_CREATE = 28
_ARRAY = 2
_TYPES: Final = {"tcx": 3, "clsact": 3, "xdp": 6}
_ATTACH: Final = {("tcx", "ingress"): 46, ("tcx", "egress"): 47, ("xdp", "ingress"): 37}
_XDP_GENERIC = 2
_NEXT = -1
_XDP_PASS = 2
_REDIRECT = 23  # the helper bpf_redirect(ifindex, flags)


class ForeignProgram:
    """A program on a device hook that passes or redirects every packet. Leaving the `with` block detaches it."""

    def __init__(
        self,
        kind: str,
        hook: str,
        device: int,
        *,
        name: str = "foreign",
        redirect_to: int = 0,
        uses_map: str = "",
    ) -> None:
        """Load and attach the program.

        `kind` is tcx, xdp (generic mode) or clsact. A clsact program is only loaded; the caller creates a filter from
        `descriptor`. Devices are ifindexes. `uses_map` names a map for the program to reference.
        """
        code = b""
        self._descriptors: list[int] = []
        if uses_map:
            descriptor = self._keep(bpf.call(_MAP_CREATE, _map(uses_map)))
            code += _instruction(0x18, register=1, source=1, value=descriptor) + bytes(8)
        code += _redirect(redirect_to) if redirect_to else _return(_XDP_PASS if kind == "xdp" else _NEXT)
        self.descriptor = self._keep(bpf.load(_TYPES[kind], code, name))
        if kind == "clsact":
            return
        flags = _XDP_GENERIC if kind == "xdp" else 0
        attributes = struct.pack("=IIIIQQQQ", self.descriptor, device, _ATTACH[kind, hook], flags, 0, 0, 0, 0)
        self._keep(bpf.call(_LINK_CREATE, bytearray(attributes)))

    def __enter__(self) -> Self:
        """Return the program, which is already attached."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Detach and unload the program."""
        self.close()

    def close(self) -> None:
        """Detach and unload the program."""
        while self._descriptors:
            os.close(self._descriptors.pop())

    def _keep(self, descriptor: int) -> int:
        self._descriptors.append(descriptor)
        return descriptor


def _return(code: int) -> bytes:
    return _instruction(0xB7, value=code) + _instruction(0x95)


def _redirect(device: int) -> bytes:
    arguments = _instruction(0xB7, register=1, value=device) + _instruction(0xB7, register=2)
    return arguments + _instruction(0x85, value=_REDIRECT) + _instruction(0x95)


def _instruction(code: int, *, register: int = 0, source: int = 0, value: int = 0) -> bytes:
    """Encode one struct bpf_insn."""
    return bpf.INSTRUCTION.pack(code, source << 4 | register, 0, value)


def _map(name: str) -> bytearray:
    return bytearray(struct.pack("=IIIIIII16s", _ARRAY, 4, 8, 1, 0, 0, 0, name.encode()[:15]))
