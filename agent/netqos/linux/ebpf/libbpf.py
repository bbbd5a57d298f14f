"""Load a BPF object file with libbpf, which creates its maps, relocates its programs and passes its BTF."""

from __future__ import annotations

import ctypes
import errno
import os
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Final

from netqos.linux.ebpf.errors import KernelError, MissingCapabilities, NoLibbpf, VerifierRefused
from netqos.linux.ebpf.syscall import Descriptor, missing_capabilities

LIBRARY: Final = "libbpf.so.1"

_LOG_BYTES: Final = 4 << 20
_KEPT_LOG_BYTES: Final = 4096
_HELPERS: Final = ".rodata.helpers"
"""A section with the numbers of the helpers that the programs call only if the kernel has them."""
_LOG_STATS: Final = 4  # BPF_LOG_STATS
_SCHED_CLS: Final = 3  # enum bpf_prog_type
_POINTER = ctypes.c_void_p
_INT = ctypes.c_int
_TEXT = ctypes.c_char_p
_SIGNATURES: Final[Mapping[str, tuple[type | None, tuple[type, ...]]]] = {
    "libbpf_set_print": (_POINTER, (_POINTER,)),
    "libbpf_probe_bpf_helper": (_INT, (_INT, _INT, _POINTER)),
    "bpf_object__open_mem": (_POINTER, (_TEXT, ctypes.c_size_t, _POINTER)),
    "bpf_object__load": (_INT, (_POINTER,)),
    "bpf_object__close": (None, (_POINTER,)),
    "bpf_object__next_map": (_POINTER, (_POINTER, _POINTER)),
    "bpf_object__next_program": (_POINTER, (_POINTER, _POINTER)),
    "bpf_map__name": (_TEXT, (_POINTER,)),
    "bpf_map__fd": (_INT, (_POINTER,)),
    "bpf_map__initial_value": (_POINTER, (_POINTER, _POINTER)),
    "bpf_map__reuse_fd": (_INT, (_POINTER, _INT)),
    "bpf_program__name": (_TEXT, (_POINTER,)),
    "bpf_program__fd": (_INT, (_POINTER,)),
    "bpf_program__set_log_level": (_INT, (_POINTER, _INT)),
    "bpf_program__set_log_buf": (_INT, (_POINTER, _POINTER, ctypes.c_size_t)),
}


class _OpenOptions(ctypes.Structure):
    """struct bpf_object_open_opts, up to the buffer for the verifier's log."""

    _fields_ = (
        ("sz", ctypes.c_size_t),
        ("defaults", _POINTER * 6),
        ("kernel_log_buf", _POINTER),
        ("kernel_log_size", ctypes.c_size_t),
    )


def load(
    code: bytes,
    reused_maps: Mapping[str, Descriptor],
    *,
    needs_perfmon: bool = True,
    statistics: Mapping[str, ctypes.Array[ctypes.c_char]] | None = None,
) -> dict[str, Descriptor]:
    """Load an object file. Return its programs and its new maps by name; the caller closes them.

    `statistics` has a buffer for each program's name, to which the verifier writes a summary of its work.
    Raises `NoLibbpf`, `MissingCapabilities` or `VerifierRefused`.
    """
    library = _usable_library(needs_perfmon=needs_perfmon)
    log = ctypes.create_string_buffer(_LOG_BYTES)
    options = _OpenOptions(
        sz=ctypes.sizeof(_OpenOptions), kernel_log_buf=ctypes.addressof(log), kernel_log_size=len(log)
    )
    handle = library.bpf_object__open_mem(code, len(code), ctypes.byref(options))
    if not handle:
        raise KernelError("parse the BPF object file", ctypes.get_errno())
    try:
        for name, member in _members(library, handle, "map"):
            if name == _HELPERS:
                _zero_missing_helpers(library, member)
            elif name in reused_maps and (result := library.bpf_map__reuse_fd(member, reused_maps[name].fd)):
                raise KernelError(f"reuse BPF map {name}", -result)
        if statistics is not None:
            for name, member in _members(library, handle, "program"):
                library.bpf_program__set_log_level(member, _LOG_STATS)
                library.bpf_program__set_log_buf(member, statistics[name], len(statistics[name]))
        if result := library.bpf_object__load(handle):
            raise _load_error(-result, log.value[-_KEPT_LOG_BYTES:].decode(errors="replace"))
        return {
            name: Descriptor(os.dup(getattr(library, f"bpf_{kind}__fd")(member)))
            for kind in ("map", "program")
            for name, member in _members(library, handle, kind)
            if name not in reused_maps and name != _HELPERS
        }
    finally:
        library.bpf_object__close(handle)


def check_usable() -> None:
    """Raise `NoLibbpf` or `MissingCapabilities` if this process cannot load programs."""
    _usable_library()


def _usable_library(*, needs_perfmon: bool = True) -> ctypes.CDLL:
    library = _library(LIBRARY)
    if missing := tuple(name for name in missing_capabilities() if needs_perfmon or name != "CAP_PERFMON"):
        raise MissingCapabilities(missing)
    return library


def _zero_missing_helpers(library: ctypes.CDLL, section: int) -> None:
    size = ctypes.c_size_t()
    address = library.bpf_map__initial_value(section, ctypes.byref(size))
    helpers = (ctypes.c_uint32 * (size.value // ctypes.sizeof(ctypes.c_uint32))).from_address(address)
    helpers[:] = [
        helper if library.libbpf_probe_bpf_helper(_SCHED_CLS, helper, None) == 1 else 0 for helper in helpers
    ]


def _load_error(code: int, log: str) -> Exception:
    if code == errno.EPERM and not log:
        return MissingCapabilities(())
    if code in {errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.EAGAIN}:
        return KernelError("load the BPF programs", code)
    return VerifierRefused(code, log)


def _members(library: ctypes.CDLL, handle: int, kind: str) -> Iterator[tuple[str, int]]:
    """Yield the name and address of each `map` or `program` of an object."""
    member = None
    while member := getattr(library, f"bpf_object__next_{kind}")(handle, member):
        yield getattr(library, f"bpf_{kind}__name")(member).decode(), member


@cache
def _library(name: str) -> ctypes.CDLL:
    try:
        library = ctypes.CDLL(name, use_errno=True)
    except OSError as error:
        raise NoLibbpf(
            f"cannot load libbpf: {error}", hint="install libbpf 1.0 or later (Debian: libbpf1)"
        ) from error
    for symbol, (result, arguments) in _SIGNATURES.items():
        function = getattr(library, symbol)
        function.restype = result
        function.argtypes = arguments
    library.libbpf_set_print(None)  # it would write to stderr, between the lines of the structured log
    return library
