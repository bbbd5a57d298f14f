"""Boundary cases of the configuration's names, paths and addresses."""

from __future__ import annotations

import pytest

from netqos.errors import Rejected
from netqos.parsing import scalars


def test_a_text_is_printable_and_bounded() -> None:
    assert scalars.text("a" * 4096) == "a" * 4096
    assert scalars.text(7) == "7"
    for wrong in ("", "a" * 4097, "a\nb", "\ud800", True, None, [1]):
        with pytest.raises(Rejected, match="1 to 4096 printable characters"):
            scalars.text(wrong)


@pytest.mark.parametrize("name", ["eth0", "a" * 15, "ü" * 7, "br-1.20@x"])
def test_a_valid_interface_name(name: str) -> None:
    assert scalars.interface(name) == name


@pytest.mark.parametrize("name", ["a" * 16, "ü" * 8, "a/b", "a b", "a:b", ".", ".."])
def test_an_invalid_interface_name(name: str) -> None:
    with pytest.raises(Rejected, match="is not a valid interface name"):
        scalars.interface(name)


@pytest.mark.parametrize("name", ["lo", "netqos-ifb"])
def test_loopback_and_the_ifb_cannot_be_uplinks(name: str) -> None:
    assert scalars.uplink("lo0") == "lo0"
    with pytest.raises(Rejected, match=f'"{name}" is .* cannot be an uplink; allowed: '):
        scalars.uplink(name)


@pytest.mark.parametrize("name", ["a", "a-b.c0", "0", "a" * 63, ".".join(["a" * 63] * 3 + ["b" * 61])])
def test_a_dns_name(name: str) -> None:
    assert scalars.dns_name(name) == name


@pytest.mark.parametrize("name", ["A", "-a", "a-", "a..b", "a_b", "a" * 64, ".".join(["a" * 63] * 4), "a\n"])
def test_an_invalid_dns_name(name: str) -> None:
    with pytest.raises(Rejected):
        scalars.dns_name(name)


@pytest.mark.parametrize(
    "text", ["127.0.0.1:9469", "0.0.0.0:0", "[::1]:65535", "localhost:1", "node-1.example:80"]
)
def test_a_valid_listen_address(text: str) -> None:
    assert scalars.listen_address(text) == text


@pytest.mark.parametrize(
    "text",
    ["127.0.0.1", "127.0.0.1:", ":1", "::1:1", "[::1]", "[localhost]:1", "[::1]:65536", "a b:1", "-:1"],
)
def test_an_invalid_listen_address(text: str) -> None:
    with pytest.raises(Rejected, match="is not a listen address"):
        scalars.listen_address(text)


def test_a_socket_path_fits_into_an_address() -> None:
    assert scalars.socket_path("/" + "a" * 106) == "/" + "a" * 106
    with pytest.raises(Rejected, match="a socket path of 108 bytes; allowed: 107"):
        scalars.socket_path("/" + "a" * 107)


@pytest.mark.parametrize(
    ("value", "bounds"),
    [
        ("0-39", (0, 39)),
        (46, (46, 46)),
        ("46", (46, 46)),
        ("ef", (46, 46)),
        ("cs1-cs2", (8, 16)),
        ("7-7", (7, 7)),
    ],
)
def test_a_dscp_range(value: object, bounds: tuple[int, int]) -> None:
    assert scalars.dscp_range(value) == bounds


def test_duration_bounds_are_inclusive() -> None:
    interval = scalars.duration(0.005, 10.0)
    assert (interval("5ms"), interval("10s")) == (0.005, 10.0)
    for wrong in ("4.9ms", "10.1s"):
        with pytest.raises(Rejected, match="is out of range; allowed: 5ms to 10s"):
            interval(wrong)


def test_an_uplink_pattern_may_be_longer_than_an_interface_name():
    assert scalars.uplink("enp[0-9]s[0-9]f[01]") == "enp[0-9]s[0-9]f[01]"
    with pytest.raises(Rejected):
        scalars.uplink("enp0s0f0-too-long")
