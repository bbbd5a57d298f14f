"""Netlink encoding of policy routing rules (`ip rule`), from include/uapi/linux/fib_rules.h. Pure."""

from __future__ import annotations

import ipaddress
import socket
import struct
from collections.abc import Iterable
from dataclasses import replace

from netqos.host.rtwire import TABLE_MAIN, Attributes, decode_attributes, number, text
from netqos.model.routing import RoutingRule

RTM_GETRULE = 34
VERSIONS: dict[int, int] = {socket.AF_INET: 4, socket.AF_INET6: 6}

_HEADER = struct.Struct("=BBBBBxxBI")
_TO_TABLE, _GOTO = 1, 2
_INVERT = 2
_SOURCE, _IIF, _TARGET, _PRIORITY, _SUPPRESS_PREFIX, _TABLE, _OIF = 2, 3, 4, 6, 14, 15, 17
_OTHER_SELECTORS = frozenset({1, 10, 12, 13, 16, 20, 22, 23, 24, 25, 26})
"""Destination, fwmark, tunnel id, interface group, fwmask, uid, protocol, ports, DSCP and flow label."""

_NOT_SUPPRESSED = 0xFFFFFFFF
_TABLE_LOCAL = 255
_MAIN_PRIORITY = 32766


def rules_request(family: int) -> bytes:
    """Build the payload that lists the rules of one family."""
    return _HEADER.pack(family, 0, 0, 0, 0, 0, 0)


def main_rule(family: int) -> RoutingRule:
    """Build the rule that describes a kernel without policy routing."""
    return RoutingRule(version=VERSIONS[family], priority=_MAIN_PRIORITY, table=TABLE_MAIN)


def decode_rules(payloads: Iterable[memoryview]) -> list[RoutingRule]:
    """Decode the rules of one family that can select a default route, in the kernel's order.

    A rule that a `goto` jumps over is partial: some packets never reach it.
    """
    rules = []
    skipped_until = 0
    for payload in payloads:
        family, *_lengths, action, _flags = _HEADER.unpack_from(payload)
        found = decode_attributes(payload[_HEADER.size :])
        if action == _GOTO:
            skipped_until = max(skipped_until, number(found.get(_TARGET)))
        elif action == _TO_TABLE and family in VERSIONS and (rule := _decode(payload, found)) is not None:
            rules.append(replace(rule, is_partial=True) if rule.priority < skipped_until else rule)
    return rules


def _decode(payload: memoryview, found: Attributes) -> RoutingRule | None:
    family, _to_length, from_length, tos, table, _action, flags = _HEADER.unpack_from(payload)
    table = number(found.get(_TABLE)) or table
    hides_default = _SUPPRESS_PREFIX in found and number(found[_SUPPRESS_PREFIX]) != _NOT_SUPPRESSED
    if table in {0, _TABLE_LOCAL} or hides_default:  # 0: the table of a VRF (l3mdev)
        return None
    source = (bytes(found[_SOURCE]), from_length) if _SOURCE in found else None
    return RoutingRule(
        version=VERSIONS[family],
        priority=number(found.get(_PRIORITY)),
        table=table,
        source=ipaddress.ip_network(source, strict=False) if source is not None else None,
        # `oif` matches only local sockets that are bound to a device, and their packets have iif lo.
        iif=text(found.get(_IIF)) or ("lo" if _OIF in found else ""),
        is_inverted=bool(flags & _INVERT),
        is_partial=bool(tos) or _OIF in found or not _OTHER_SELECTORS.isdisjoint(found),
    )
