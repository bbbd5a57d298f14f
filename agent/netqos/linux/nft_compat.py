"""Keep different versions of libnftables on one node from crashing each other.

Version 1.1.3 describes a set that is declared by `type` with user data on which 1.0.6 and 0.9.8 die of SIGSEGV. So
netqos declares its sets by `typeof`. And because 1.0.6 decodes the sets of all tables for most commands, it is made to
read only the table that a transaction changes. tests/system/test_nft_versions.py checks both with the real versions.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from pyroute2.netlink import NETLINK_NETFILTER, NLM_F_ACK, NLMSG_DONE, NLMSG_ERROR
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg, nftsocket

from netqos.errors import Retryable
from netqos.linux import netlink

Version = tuple[int, ...]

OLD: Final[Version] = (1, 0, 6)
NEW: Final[Version] = (1, 1, 3)

_CLASS_VERDICTS: Final = "typeof meta priority : verdict;"
_FAMILIES: Final = {"inet": 1, "ip": 2, "arp": 3, "netdev": 5, "bridge": 7, "ip6": 10}
_COMMAND: Final = re.compile(rf"^(?:[a-z]+ ){{1,3}}?({'|'.join(_FAMILIES)}) ([\w.-]+)", re.MULTILINE)

_NFGENMSG_SIZE: Final = 4
_BATCH_BEGIN = 16
_BATCH_END = 17
_TABLE_HANDLE: Final = 4
_SET_DATA_TYPE: Final = 6
_SET_USERDATA: Final = 13
_VERDICT: Final = bytes.fromhex("ffffff00")  # NFT_DATA_VERDICT
_KEY_TYPEOF, _DATA_TYPEOF = 3, 4  # libnftnl's NFTNL_UDATA_SET_*
_TYPEOF_EXPRESSION: Final = 0
_CONSTANT: Final = (4).to_bytes(4, sys.byteorder)  # EXPR_VALUE in nftables


class OwnTable(NamedTuple):
    """A table of netqos, with its family as an nft keyword."""

    family: str
    name: str

    def __str__(self) -> str:
        """Return the table as a command names it."""
        return f"{self.family} {self.name}"

    @classmethod
    def of(cls, commands: str) -> OwnTable | None:
        """Return the table of a script with one command per line, or None unless it is a single table of netqos."""
        tables = [cls(*family_and_name) for family_and_name in set(_COMMAND.findall(commands))]
        return tables[0] if len(tables) == 1 and tables[0].name.startswith("netqos") else None

    def confine(self, commands: str) -> str:
        """Append the commands that limit the library's cache to this table. They need terse output.

        The library fills one cache for a transaction, with the filter of its last `list` command. Only `list ruleset`
        makes it skip the elements. Neither behaviour is documented.
        """
        return f"{commands}\nlist ruleset {self.family}\nlist table {self}\n"


def adapted(commands: str, version: Version) -> str:
    """Declare verdict maps by `type` where that is harmless: 0.9.8 crashes on their `typeof`."""
    return commands.replace(_CLASS_VERDICTS, "type classid : verdict;") if version <= OLD else commands


def user_data(data: bytes) -> dict[int, bytes]:
    """Decode libnftnl user data, whose entries are a type byte, a length byte and the value."""
    values_by_type = {}
    offset = 0
    while offset + 2 <= len(data):
        end = offset + 2 + data[offset + 1]
        values_by_type[data[offset]] = data[offset + 2 : end]
        offset = end
    return values_by_type


def crashes_old_versions(set_attributes: Mapping[int, bytes]) -> bool:
    """Check whether a new version declared this set by `type`."""
    data = user_data(set_attributes.get(_SET_USERDATA, b""))
    declarations = (user_data(data.get(part, b"")) for part in (_KEY_TYPEOF, _DATA_TYPEOF))
    return any(declaration.get(_TYPEOF_EXPRESSION) == _CONSTANT for declaration in declarations)


def is_outdated(set_attributes: Mapping[int, bytes]) -> bool:
    """Check whether a set of netqos must be recreated because it was declared by `type`."""
    has_typeof = _KEY_TYPEOF in user_data(set_attributes.get(_SET_USERDATA, b""))
    is_verdict_map = set_attributes.get(_SET_DATA_TYPE) == _VERDICT
    return crashes_old_versions(set_attributes) or not (has_typeof or is_verdict_map)


class TableInspector:
    """Reads and deletes tables without the library, in the network namespace in which it was created."""

    def __init__(self) -> None:
        """Open a socket. Raises `Unsupported` if the kernel has no nfnetlink."""
        self._socket = netlink.open_socket(NETLINK_NETFILTER)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def handle(self, table: OwnTable) -> int | None:
        """Return a table's handle, or None if it does not exist."""
        replies = self._ask(_request(nftsocket.NFT_MSG_GETTABLE, NLM_F_ACK, table))
        return int.from_bytes(replies[0][_TABLE_HANDLE], "big") if replies else None

    def crashes_old_versions(self, table: OwnTable) -> bool:
        """Check whether a table has a set that old versions cannot decode."""
        sets = self._ask(_request(nftsocket.NFT_MSG_GETSET, netlink.DUMP, table))
        return any(map(crashes_old_versions, sets))

    def delete(self, table: OwnTable) -> None:
        """Delete a table. Raises `Retryable` if it remains."""
        begin, end = (
            netlink.Request.of(kind, 0, netlink.build(nfgen_msg, {"res_id": NFNL_SUBSYS_NFTABLES})).frame(1)
            for kind in (_BATCH_BEGIN, _BATCH_END)
        )
        self._ask(begin + _request(nftsocket.NFT_MSG_DELTABLE, NLM_F_ACK, table) + end)
        if self.handle(table) is not None:
            raise Retryable(f"the kernel refused to delete the table {table}")

    def _ask(self, request: bytes) -> list[Mapping[int, bytes]]:
        """Return the attributes of each reply. The kernel replies within send() and recv(), so nothing waits."""
        self._socket.send(request)
        replies: list[Mapping[int, bytes]] = []
        while True:
            for message in netlink.messages(self._socket.recv(65536)):
                if message.type in {NLMSG_DONE, NLMSG_ERROR}:
                    return replies
                replies.append(netlink.attributes(message.body, _NFGENMSG_SIZE))


@lru_cache(maxsize=32)
def _request(command: int, flags: int, table: OwnTable) -> bytes:
    """Encode a request that names only a table, which is the first attribute of every kind of object."""
    family = {"nfgen_family": _FAMILIES[table.family]}
    body = netlink.build(nftsocket.nft_table_msg, family, NFTA_TABLE_NAME=table.name)
    return netlink.Request.of(NFNL_SUBSYS_NFTABLES << 8 | command, flags, body).frame(1)
