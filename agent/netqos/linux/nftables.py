"""Run nftables commands through libnftables.so.1.

A context stays bound to the network namespace in which it was created, and a lock lets threads share it. The library
reports errors only as text, so the errno is recovered by matching the end of the message against strerror(3).
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import re
import threading
import weakref
from typing import Final

from pyroute2.netlink import NETLINK_NETFILTER, NLMSG_ERROR
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg
from pyroute2.netlink.nfnetlink.nftsocket import NFT_MSG_GETGEN

from netqos.errors import NetqosError, Rejected, Retryable, Unsupported
from netqos.linux import netlink, nft_compat
from netqos.linux.nft_compat import OwnTable

_SONAME: Final = "libnftables.so.1"
_OUTPUT_JSON: Final = 1 << 4
_OUTPUT_TERSE: Final = 1 << 11
_CONFINED_QUERIES: Final = ("list table ", "list set ", "list map ")
"""These need the elements, and read only their own table by themselves."""

_GET_GENERATION: Final = netlink.Request.of(NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETGEN, 0, nfgen_msg())
_MAX_QUOTED: Final = 500
_NEEDS_NET_ADMIN: Final = "it needs CAP_NET_ADMIN"

# Transient errors: a missing object may appear, and a full socket buffer drains.
_RETRYABLE: Final = frozenset(
    {errno.EAGAIN, errno.EBUSY, errno.EINTR, errno.ENOBUFS, errno.ENOENT, errno.ENOMEM, errno.ETIMEDOUT}
)
_UNSUPPORTED: Final = frozenset(
    {errno.EACCES, errno.EPERM, errno.EOPNOTSUPP, errno.EPROTONOSUPPORT, errno.EAFNOSUPPORT}
)


class Nftables:
    """The `netqos.backend.NftRunner` of one network namespace."""

    def __init__(self, library: str = _SONAME) -> None:
        """Load the library and create a context. Raises `Unsupported` without the library or CAP_NET_ADMIN."""
        self._library = _load(library)
        _require_net_admin()
        self._lock = threading.RLock()
        self._tables = nft_compat.TableInspector()
        self._close_tables = weakref.finalize(self, self._tables.close)
        context = self._library.nft_ctx_new(0)
        if not context:
            raise Unsupported(
                "cannot create a libnftables context", hint="check that this process may use netlink"
            )
        self._context: int | None = context
        self._finalizer = weakref.finalize(self, self._library.nft_ctx_free, context)
        self._library.nft_ctx_buffer_output(self._context)
        self._library.nft_ctx_buffer_error(self._context)
        self.version: Final = self._read_version()

    def run(self, commands: str) -> None:
        """Execute commands as one transaction, which changes nothing if it fails.

        Raises `Rejected` for invalid commands, `Retryable` if the kernel is busy or an object is missing, and
        `Unsupported` if the kernel, the library or this process lacks a capability.
        """
        self._transact(commands, is_dry_run=False)

    def check(self, commands: str) -> None:
        """Have the kernel validate commands without applying them. Raises the same errors as `run`.

        The library omits the end of the batch, so nfnetlink_rcv_batch() aborts it and the generation does not change.
        """
        self._transact(commands, is_dry_run=True)

    def query(self, command: str) -> dict[str, object]:
        """Return the JSON output of a `list` command. Raises the same errors as `run`."""
        with self._lock:
            table = self._own_table(command)
            if table is not None and self._cannot_decode(table):
                raise Retryable(_undecodable(table))
            if table is None or command.startswith(_CONFINED_QUERIES):
                output = self._execute(command, flags=_OUTPUT_JSON)
            else:
                output = self._execute(table.confine(command), flags=_OUTPUT_JSON | _OUTPUT_TERSE)
        try:
            document, _end = json.JSONDecoder().raw_decode(output)
        except ValueError as problem:
            raise Rejected(
                f"nft returned invalid JSON: {output[:_MAX_QUOTED]!r}", subject=command
            ) from problem
        if not isinstance(document, dict):
            raise Rejected("nft returned JSON that is not an object", subject=command)
        return document

    def close(self) -> None:
        """Free the context, which garbage collection also does. Closing twice is allowed."""
        with self._lock:
            self._context = None
            self._finalizer()
            self._close_tables()

    def _read_version(self) -> nft_compat.Version:
        """Read the library's version from a listing that decodes no set. An unknown version counts as new."""
        try:
            output = self._execute("list flowtables arp", flags=_OUTPUT_JSON)
        except NetqosError:
            return nft_compat.NEW
        match = re.search(r'"version": "(\d+(?:\.\d+)*)', output)
        return tuple(map(int, match[1].split("."))) if match else nft_compat.NEW

    def _own_table(self, commands: str) -> OwnTable | None:
        """Return the table to which the library can be confined for these commands."""
        return OwnTable.of(commands) if self._context and self.version >= nft_compat.OLD else None

    def _cannot_decode(self, table: OwnTable) -> bool:
        return self.version < nft_compat.NEW and self._tables.crashes_old_versions(table)

    def _transact(self, commands: str, *, is_dry_run: bool) -> None:
        commands = nft_compat.adapted(commands, self.version)
        with self._lock:
            table = self._own_table(commands)
            if table is None:
                self._execute(commands, flags=0, is_dry_run=is_dry_run)
                return
            before, deletion, after = f"{commands}\n".rpartition(f"delete table {table}\n")
            if self._cannot_decode(table):
                if is_dry_run or not deletion:
                    raise Rejected(_undecodable(table))
                self._tables.delete(table)
                commands = table.confine(after) if after.strip() else ""
            elif not deletion or after.strip():
                commands = table.confine(commands)
            elif (handle := self._tables.handle(table)) is not None:
                # A table that is deleted by name leaves the cache, and listing it would fail.
                commands = table.confine(f"{before}delete table {table.family} handle {handle}")
            else:
                # The table is absent before and after. This fails with ENOENT unless the script adds it first.
                commands = table.confine(before)
                is_dry_run = True
            self._execute(commands, flags=_OUTPUT_TERSE, is_dry_run=is_dry_run)

    def _execute(self, commands: str, *, flags: int, is_dry_run: bool = False) -> str:
        if "\0" in commands:
            raise Rejected("the commands contain a NUL character, where the library would stop reading")
        with self._lock:
            if not self._context:
                raise Retryable("this nftables context was closed")
            self._library.nft_ctx_output_set_flags(self._context, flags)
            self._library.nft_ctx_set_dry_run(self._context, is_dry_run)
            code = self._library.nft_run_cmd_from_buffer(self._context, commands.encode())
            output = self._library.nft_ctx_get_output_buffer(self._context)
            error_text = self._library.nft_ctx_get_error_buffer(self._context)
        if code != 0:
            raise error_for(error_text.decode(errors="replace"))
        return str(output.decode(errors="replace"))


def _undecodable(table: OwnTable) -> str:
    return f"the table {table} has a set from a newer nftables, and must be recreated"


def _require_net_admin() -> None:
    """Fail early without CAP_NET_ADMIN, because the library would print its own error to stderr.

    nfnetlink_rcv() checks the capability for every request (since Linux 3.8), so any request will do.
    """
    try:
        with netlink.open_socket(NETLINK_NETFILTER) as probe:
            probe.send(_GET_GENERATION.frame(1))
            reply = next(netlink.messages(probe.recv(4096)))  # the kernel replies within send()
    except (OSError, Unsupported):
        return  # the library reports a kernel without nfnetlink
    if reply.type == NLMSG_ERROR and netlink.error_of(reply)[0] == errno.EPERM:
        raise Unsupported("this process may not use nftables", hint=_NEEDS_NET_ADMIN)


def error_for(complaint: str) -> NetqosError:
    """Convert nft's error output to an exception. Output that names no errno means invalid commands."""
    error_lines = [line for line in complaint.splitlines() if "Error:" in line]
    first = (
        error_lines[0].partition("Error:")[2].strip()
        if error_lines
        else complaint.strip() or "no reason given"
    )
    code = _errno_at_end(first)
    message = f"nft: {first[:_MAX_QUOTED]}"
    if code in _UNSUPPORTED:
        hint = _NEEDS_NET_ADMIN if code in {errno.EPERM, errno.EACCES} else "a newer kernel may support it"
        return Unsupported(message, hint=hint)
    return Retryable(message) if code in _RETRYABLE else Rejected(message)


def _errno_at_end(text: str) -> int | None:
    # Errnos with the same text, such as EAGAIN and EWOULDBLOCK, are interchangeable.
    matches = (code for code in errno.errorcode if text.endswith(os.strerror(code)))
    return next(matches, None)


def _load(name: str) -> ctypes.CDLL:
    try:
        library = ctypes.CDLL(name)
    except OSError as problem:
        raise Unsupported(
            f"{name} cannot be loaded: {problem}", hint="install libnftables (Debian: libnftables1)"
        ) from problem
    library.nft_ctx_new.argtypes = [ctypes.c_uint32]
    library.nft_ctx_new.restype = ctypes.c_void_p
    library.nft_ctx_free.argtypes = [ctypes.c_void_p]
    library.nft_ctx_free.restype = None
    library.nft_ctx_output_set_flags.argtypes = [ctypes.c_void_p, ctypes.c_uint]
    library.nft_ctx_output_set_flags.restype = None
    library.nft_ctx_set_dry_run.argtypes = [ctypes.c_void_p, ctypes.c_bool]
    library.nft_ctx_set_dry_run.restype = None
    library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
    for function in ("buffer_output", "buffer_error"):
        getattr(library, f"nft_ctx_{function}").argtypes = [ctypes.c_void_p]
    for function in ("get_output_buffer", "get_error_buffer"):
        getattr(library, f"nft_ctx_{function}").argtypes = [ctypes.c_void_p]
        getattr(library, f"nft_ctx_{function}").restype = ctypes.c_char_p
    return library
