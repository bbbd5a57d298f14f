"""Parse the values used in rules and workloads: levels, addresses, ports and DSCP. Errors raise `Rejected`."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping

from netqos.errors import Rejected
from netqos.model.levels import Level
from netqos.model.rules import PortRange, Protocol
from netqos.model.texts import format_value

LARGEST_PORT = 65_535
PORT_FORMS = "=80, !=80, >=1024, <1024, 80,443 or 8000-8100"
_MAX_LENGTH = 4_096

_COMPARISON = re.compile(r"(!=|>=|<=|>|<)\s*([0-9]{1,5})")
_PORTS = re.compile(r"([0-9]{1,5})(?:\s*-\s*([0-9]{1,5}))?")
_NETWORK = re.compile(r"[0-9a-fA-F:.]{2,45}(?:/[0-9]{1,3})?")

DSCP_NAMES: Mapping[str, int] = {
    # RFC 2474, 2597, 3246, 5865, 8622
    **{f"cs{number}": number * 8 for number in range(8)},
    **{f"af{group}{drop}": group * 8 + drop * 2 for group in range(1, 5) for drop in range(1, 4)},
    "be": 0,
    "df": 0,
    "ef": 46,
    "le": 1,
    "va": 44,
}

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def parse_level(value: object) -> Level:
    """Parse `l0`, `l1` or `l2`, ignoring case."""
    level = Level.parse(value) if isinstance(value, str) else None
    if level is None:
        raise Rejected(
            f"{format_value(value)} is not a level; allowed: l0, l1, l2", hint="write l0, l1 or l2"
        )
    return level


def parse_dscp(value: object) -> int:
    """Parse a DSCP value: 0 to 63 as a number or string, or a name in any case."""
    if isinstance(value, str):
        number = int(value) if re.fullmatch(r"[0-9]{1,2}", value) else DSCP_NAMES.get(value.lower(), -1)
    else:
        number = value if isinstance(value, int) and not isinstance(value, bool) else -1
    if not 0 <= number <= 63:
        raise Rejected(
            f"{format_value(value)} is not a DSCP value; allowed: 0 to 63, or a name such as ef, af41, cs1",
            hint="write a number or a name",
        )
    return number


def parse_protocol(value: object) -> Protocol:
    """Parse `tcp` or `udp`, ignoring case."""
    protocol = (
        {"tcp": Protocol.TCP, "udp": Protocol.UDP}.get(value.lower()) if isinstance(value, str) else None
    )
    if protocol is None:
        raise Rejected(
            f"{format_value(value)} is not a supported protocol; allowed: tcp, udp",
            hint="omit proto to match both",
        )
    return protocol


def parse_networks(value: object) -> tuple[str, ...]:
    """Parse comma-separated IPv4 and IPv6 addresses or networks into CIDR form, clearing the host bits."""
    texts = _parts(value)
    return tuple(dict.fromkeys(str(_network(text)) for text in texts))


def parse_address(value: object) -> str:
    """Parse a workload's address into canonical form, rejecting any that cannot belong to a single host."""
    host, slash, prefix = value.partition("/") if isinstance(value, str) else (value, "", "")
    address = _address(host)
    if slash and prefix != str(address.max_prefixlen):
        raise Rejected(
            f"{format_value(value)} is a network; allowed: single addresses, also with /{address.max_prefixlen}",
            hint="remove the /prefix",
        )
    checks = {
        "unspecified": address.is_unspecified,
        "a loopback address": address.is_loopback,
        "a multicast address": address.is_multicast,
        "a link-local address, which is not routed": address.is_link_local,
        "the broadcast address": address == ipaddress.IPv4Address("255.255.255.255"),
        "an IPv4 address in IPv6 form": isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped,
    }
    for description, applies in checks.items():
        if applies:
            raise Rejected(
                f"{format_value(value)} is {description}; allowed: addresses of one host",
                hint="write the workload's own address",
            )
    return str(address)


def parse_ports(value: object) -> tuple[PortRange, ...]:
    """Parse a port expression into sorted, merged ranges. `!=` yields the complement."""
    if isinstance(value, int) and not isinstance(value, bool):
        value = str(value)
    if not isinstance(value, str) or len(value) > _MAX_LENGTH:
        raise _invalid_ports(value)
    compared = _COMPARISON.fullmatch(value.strip())
    if compared is not None:
        ranges = _compared(compared[1], int(compared[2]))
    else:
        ranges = tuple(_range(part, value) for part in _parts(value.strip().removeprefix("=")))
    if not ranges or any(not 0 <= port_range.low <= port_range.high <= LARGEST_PORT for port_range in ranges):
        raise _invalid_ports(value)
    return _merged(ranges)


def count_parts(value: object) -> int:
    """Count the entries of a comma-separated list without parsing them."""
    return len(value.split(",")) if isinstance(value, str) else 1


def _parts(value: object) -> list[str]:
    if not isinstance(value, str) or len(value) > _MAX_LENGTH:
        raise Rejected(
            f"{format_value(value)} is not a valid list; allowed: up to {_MAX_LENGTH} characters, separated by commas"
        )
    return [part.strip() for part in value.split(",")]


def _network(text: str) -> Network:
    try:
        if _NETWORK.fullmatch(text):
            return ipaddress.ip_network(text, strict=False)
    except ValueError:
        pass
    raise Rejected(
        f"{format_value(text)} is not an address or network; examples: 10.0.0.7, 10.0.0.0/8, fd00::/8",
        hint="separate entries with commas",
    )


def _address(value: object) -> Address:
    try:
        if isinstance(value, str) and _NETWORK.fullmatch(value):
            return ipaddress.ip_address(value)
    except ValueError:
        pass
    raise Rejected(
        f"{format_value(value)} is not an IP address; allowed: values such as 10.0.0.7, fd00::7",
        hint="write an IPv4 or IPv6 address",
    )


def _compared(operator: str, port: int) -> tuple[PortRange, ...]:
    """Return the ranges for a comparison. They may be empty at the ends of the port space; the caller checks."""
    low = PortRange(low=0, high=port - 1)
    high = PortRange(low=port + 1, high=LARGEST_PORT)
    match operator:
        case ">":
            return (high,)
        case ">=":
            return (PortRange(low=port, high=LARGEST_PORT),)
        case "<":
            return (low,)
        case "<=":
            return (PortRange(low=0, high=port),)
        case _:
            return tuple(port_range for port_range in (low, high) if port_range.low <= port_range.high)


def _range(text: str, expression: str) -> PortRange:
    match = _PORTS.fullmatch(text)
    if match is None:
        raise _invalid_ports(expression)
    return PortRange(low=int(match[1]), high=int(match[2] or match[1]))


def _merged(ranges: tuple[PortRange, ...]) -> tuple[PortRange, ...]:
    merged: list[PortRange] = []
    for port_range in sorted(ranges, key=lambda port_range: (port_range.low, port_range.high)):
        if merged and port_range.low <= merged[-1].high + 1:
            merged[-1] = PortRange(low=merged[-1].low, high=max(merged[-1].high, port_range.high))
        else:
            merged.append(port_range)
    return tuple(merged)


def _invalid_ports(value: object) -> Rejected:
    return Rejected(
        f"{format_value(value)} is not a port expression; allowed: {PORT_FORMS}, ports 0 to {LARGEST_PORT}",
        hint="use a separate rule for each comparison",
    )
