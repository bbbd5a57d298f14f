"""Parse the configuration file's scalar values: durations, names, paths and switches. Errors raise `Rejected`."""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections.abc import Callable
from fractions import Fraction
from typing import Literal

from netqos.errors import Rejected
from netqos.model.inputs import MAX_WEIGHT, OnExit, ShareBy, Toggle, WindowScope
from netqos.model.mode import Mode
from netqos.model.quantities import parse_bandwidth, parse_percent
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.network import parse_dscp
from netqos.parsing.trees import BOOLEANS, boolean_hint

FORMS = "50ms, 1s, 10m or 1h30m"
_MAX_DURATION_LENGTH = 32
_PART = r"[0-9]{1,9}(?:\.[0-9]{1,6})?"
_DURATION = re.compile(rf"(?:({_PART})d)?(?:({_PART})h)?(?:({_PART})m)?(?:({_PART})s)?(?:({_PART})ms)?")
_UNITS_S = (Fraction(86_400), Fraction(3600), Fraction(60), Fraction(1), Fraction(1, 1000))

AUTO = "auto"

_LABEL = r"[a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?"
_DNS_NAME = re.compile(rf"{_LABEL}(?:\.{_LABEL})*")
NAMESPACE = re.compile(_LABEL)
GLOB = re.compile(r"[-a-z0-9.*?\[\]!]{1,253}")
CLASS = re.compile(r"[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")
_UNIT = re.compile(r"[-A-Za-z0-9:_.\\@]{1,240}\.(?:service|scope|slice)")
ENTRY_POINT = re.compile(r"[a-z0-9](?:[-a-z0-9_.]{0,62}[a-z0-9])?")
_LISTEN = re.compile(r"(?:\[(?P<v6>[0-9a-fA-F:.]+)\]|(?P<host>[-a-z0-9.]+)):(?P<port>[0-9]{1,5})")


_NEVER_UPLINKS = {
    "lo": "the loopback device",
    "netqos-ifb": "the IFB device that netqos uses to shape ingress",
}
"""Devices that are never an uplink. Any other name can only be checked on the node."""


def parse_duration(value: object) -> float:
    """Parse a duration such as `50ms`, `1h30m` or `1d` into seconds. Units are required, largest first; no sign."""
    parsed = (
        _DURATION.fullmatch(value)
        if isinstance(value, str) and 0 < len(value) <= _MAX_DURATION_LENGTH
        else None
    )
    if parsed is None:
        reason = "has no unit" if _is_number(value) else "is not a duration"
        raise Rejected(
            f"{format_value(value)} {reason}; allowed: a number with ms, s, m or h", hint=f"write {FORMS}"
        )
    parts = zip(parsed.groups(default="0"), _UNITS_S, strict=True)
    return float(sum(Fraction(number) * unit_s for number, unit_s in parts))


def format_duration(seconds: float) -> str:
    """Format a duration to the microsecond in its shortest form: `50ms`, `1.5s`, `10m`."""
    exact = Fraction(round(seconds * 1_000_000), 1_000_000)
    for suffix, unit_s in (("h", 3600), ("m", 60)):
        if exact and exact % unit_s == 0:
            return f"{exact // unit_s}{suffix}"
    value, suffix = (exact, "s") if exact == 0 or exact >= 1 else (exact * 1000, "ms")
    whole, rest = divmod(int(value * 1_000_000), 1_000_000)
    return f"{whole}.{rest:06d}".rstrip("0").rstrip(".") + suffix


def _is_number(value: object) -> bool:
    if isinstance(value, bool):
        return False
    return isinstance(value, int) or (
        isinstance(value, str) and re.fullmatch(r"[0-9]{1,9}", value) is not None
    )


def text(value: object) -> str:
    """Parse a string of 1 to 4096 printable characters. An integer is converted to a string."""
    if isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    if not isinstance(value, str) or not value or len(value) > 4096 or not value.isprintable():
        raise Rejected(
            f"{format_value(value)} is not a valid string; allowed: 1 to 4096 printable characters",
            hint="put it in quotes",
        )
    return value


def boolean(value: object) -> bool:
    """Parse a boolean, also accepting yes, no, on and off in any case."""
    parsed = BOOLEANS.get(value.lower()) if isinstance(value, str) else value
    if not isinstance(parsed, bool):
        raise Rejected(
            f"{format_value(value)}; allowed: true, false, yes, no, on, off", hint=boolean_hint(value)
        )
    return parsed


def count(value: object) -> int:
    """Parse a whole number that is not negative."""
    if isinstance(value, bool) or not isinstance(value, int) or value < 0:
        raise Rejected(
            f"{format_value(value)}; allowed: a whole number from 0", hint="write the number without quotes"
        )
    return value


def weight(value: object) -> int:
    """Parse a namespace's weight."""
    if isinstance(value, bool) or not isinstance(value, int) or not 1 <= value <= MAX_WEIGHT:
        raise Rejected(
            f"{format_value(value)}; allowed: a whole number from 1 to {MAX_WEIGHT}",
            hint="write such a number, without quotes; 2 gives a namespace twice the part of one with 1",
        )
    return value


def total(value: object) -> tuple[int | None, bool]:
    """Parse `10G`, `auto` or `auto 10G` into bits per second (or None) and whether `auto` is set."""
    words = value.split() if isinstance(value, str) else []
    if not words or not words[0].lower().startswith(AUTO):
        return parse_bandwidth(value, is_total=True), False
    head, *rest = words
    if head.lower() != AUTO or len(rest) > 1 or AUTO in map(str.lower, rest):
        raise Rejected(
            f"{format_value(value)}; allowed: a quantity, auto, or auto and a quantity", hint="write auto 10G"
        )
    return (parse_bandwidth(rest[0], is_total=True) if rest else None), True


def fixed_total(value: object) -> int:
    """Parse a total that cannot be `auto` into bits per second."""
    if isinstance(value, str) and value.strip().lower().startswith(AUTO):
        raise Rejected(
            f"{format_value(value)}; allowed: a quantity",
            hint="write one such as 10G; node.bandwidth: auto also adjusts a pool's total",
        )
    return parse_bandwidth(value, is_total=True)


def baseline(value: object) -> int | Literal["auto"]:
    """Parse `auto`, or a quantity into bits per second."""
    if isinstance(value, str) and value.lower() == AUTO:
        return "auto"
    try:
        return parse_bandwidth(value, is_total=True)
    except Rejected as problem:
        raise Rejected(problem.message, hint="write bits per second, such as 750M, or auto") from None


def matching(pattern: re.Pattern[str], allowed: str) -> Callable[[object], str]:
    """Return a parser for strings that fully match `pattern`. `allowed` describes the pattern in errors."""

    def parse(value: object) -> str:
        parsed = text(value)
        if pattern.fullmatch(parsed) is None:
            raise Rejected(f"{format_value(parsed)}; allowed: {allowed}", hint="correct the name")
        return parsed

    return parse


def one_of(*words: str) -> Callable[[object], str]:
    """Return a parser that accepts one of `words`, ignoring case."""

    def parse(value: object) -> str:
        parsed = str(value).lower() if isinstance(value, (str, bool)) else ""
        if parsed not in words:
            raise Rejected(
                f"{format_value(value)}; allowed: {join_alternatives(words)}", hint="write one of them"
            )
        return parsed

    return parse


def toggle(value: object) -> Toggle:
    """Parse `auto` or a boolean."""
    if isinstance(value, str) and value.lower() == Toggle.AUTO.value:
        return Toggle.AUTO
    try:
        return Toggle.ON if boolean(value) else Toggle.OFF
    except Rejected:
        hint = "write true, false or auto"
        raise Rejected(f"{format_value(value)}; allowed: auto, true, false", hint=hint) from None


def window_scope(value: object) -> WindowScope:
    """Parse `l2` or a boolean."""
    if isinstance(value, str) and value.lower() == WindowScope.L2.value:
        return WindowScope.L2
    try:
        return WindowScope.ALL if boolean(value) else WindowScope.NONE
    except Rejected:
        hint = "write true, false, or l2 for only the pods in L2"
        raise Rejected(f"{format_value(value)}; allowed: true, false, l2", hint=hint) from None


def parse_mode(value: object) -> Mode:
    """Parse `enforce` or `observe`."""
    return Mode(one_of("enforce", "observe")(value))


def share_by(value: object) -> ShareBy:
    """Parse `pod` or `namespace`."""
    return ShareBy(one_of("pod", "namespace")(value))


def on_exit(value: object) -> OnExit:
    """Parse `keep` or `restore`."""
    return OnExit(one_of("keep", "restore")(value))


def duration(shortest_s: float, longest_s: float) -> Callable[[object], float]:
    """Return a parser for durations within inclusive bounds."""

    def parse(value: object) -> float:
        seconds = parse_duration(value)
        if not shortest_s <= seconds <= longest_s:
            allowed = f"{format_duration(shortest_s)} to {format_duration(longest_s)}"
            raise Rejected(
                f"{format_value(value)} is out of range; allowed: {allowed}",
                hint="choose a value in that range",
            )
        return seconds

    return parse


def share(value: object) -> float:
    """Parse a percentage above 0% into a fraction of 1."""
    return float(parse_percent(value, above_zero=True).value / 100)


def headroom(value: object) -> float:
    """Parse a percentage up to 50%, or a plain 0, into a fraction of 1."""
    if str(value) == "0":
        return 0.0
    with contextlib.suppress(Rejected):
        if (percent := parse_percent(value).value) <= 50:
            return float(percent / 100)
    raise Rejected(
        f"{format_value(value)} is not a valid headroom; allowed: 0% to 50%",
        hint="write it as 20%, or 0 for none",
    )


def dns_name(value: object) -> str:
    """Parse a Kubernetes object name: lower-case labels of letters, digits and hyphens, joined by dots."""
    parsed = text(value)
    if len(parsed) > 253 or _DNS_NAME.fullmatch(parsed) is None:
        raise Rejected(
            f"{format_value(parsed)} is not a valid name; allowed: a-z, 0-9 and - "
            "in labels of up to 63, joined by dots",
            hint="write a DNS name in lower case",
        )
    return parsed


def short_name(value: object) -> str:
    """Parse a `dns_name` of at most 63 characters."""
    parsed = dns_name(value)
    if len(parsed) > 63:
        raise Rejected(
            f"{format_value(parsed)} has {len(parsed)} characters; allowed: 63", hint="shorten the name"
        )
    return parsed


def uplink(value: object) -> str:
    """Accept the name of a device that may be an uplink, or a shell pattern such as `eth*`."""
    if isinstance(value, str) and re.fullmatch(r"(?=.*[*?\[])[^/:\s]{1,64}", value):
        return value
    parsed = interface(value)
    if parsed in _NEVER_UPLINKS:
        raise Rejected(
            f"{format_value(parsed)} is {_NEVER_UPLINKS[parsed]} and cannot be an "
            "uplink; allowed: an external interface "
            "such as eth0",
            hint="use the device from `ip route show default`, or omit node.uplinks to detect it",
        )
    return parsed


def interface(value: object) -> str:
    """Parse an interface name by the kernel's rules (dev_valid_name in net/core/dev.c)."""
    parsed = text(value)
    is_valid = len(parsed.encode()) <= 15 and parsed not in {".", ".."} and not re.search(r"[/:\s]", parsed)
    if not is_valid:
        raise Rejected(
            f"{format_value(parsed)} is not a valid interface name; allowed: up to 15 bytes without /, : and spaces",
            hint="see `ip link` for names",
        )
    return parsed


def absolute_path(value: object) -> str:
    """Parse an absolute path that contains no `..`."""
    parsed = text(value)
    if not parsed.startswith("/") or ".." in parsed.split("/"):
        raise Rejected(
            f"{format_value(parsed)} is not an absolute path without ..; allowed: values such as /var/lib/netqos",
            hint="start the path with / and remove any ..",
        )
    return parsed


def socket_path(value: object) -> str:
    """Parse an absolute path that fits in `sun_path`: 107 bytes plus the terminator."""
    parsed = absolute_path(value)
    if len(parsed.encode()) > 107:
        raise Rejected(
            f"a socket path of {len(parsed.encode())} bytes; allowed: 107", hint="choose a shorter path"
        )
    return parsed


def cgroup(value: object) -> str:
    """Parse a non-root cgroup path relative to the mount point, such as `/system.slice/nginx.service`."""
    parsed = absolute_path(value)
    parts = parsed.split("/")[1:]
    if parsed.startswith("/sys/fs/cgroup") or not all(parts) or "." in parts:
        raise Rejected(
            f"{format_value(parsed)} is not a cgroup; allowed: values such as /system.slice/nginx.service",
            hint="omit the mount point and any trailing slash",
        )
    return parsed


def unit(value: object) -> str:
    """Parse the name of a systemd service, scope or slice."""
    parsed = text(value)
    if _UNIT.fullmatch(parsed) is None:
        raise Rejected(
            f"{format_value(parsed)} is not a systemd unit; allowed: a name that ends in .service, .scope or .slice",
            hint="write it as `systemctl status` shows it",
        )
    return parsed


def listen_address(value: object) -> str | None:
    """Parse `address:port` or `[IPv6]:port`; null disables the listener. Port 0 lets the kernel choose."""
    if value is None:
        return None
    parsed = _LISTEN.fullmatch(text(value))
    if (
        parsed is None
        or int(parsed["port"]) > 65535
        or not _is_host(parsed["v6"] or parsed["host"], parsed["v6"])
    ):
        raise Rejected(
            f"{format_value(value)} is not a listen address; allowed: values such "
            "as 127.0.0.1:9469, [::1]:9469, or null",
            hint="write address:port, or null to disable it",
        )
    return parsed[0]


def _is_host(host: str, v6: str | None) -> bool:
    try:
        return ipaddress.ip_address(host).version == (6 if v6 else 4)
    except ValueError:
        return not v6 and _DNS_NAME.fullmatch(host) is not None


def dscp_range(value: object) -> tuple[int, int]:
    """Parse `0-39`, a single number or a name into an inclusive range."""
    low, separator, high = value.partition("-") if isinstance(value, str) else (value, "", value)
    first = parse_dscp(low)
    last = parse_dscp(high) if separator else first
    if first > last:
        raise Rejected(
            f"{format_value(value)} is a reversed range; allowed: values such as 0-39",
            hint="write the lower end first",
        )
    return (first, last)
