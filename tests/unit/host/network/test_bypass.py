"""Findings about flowtables, redirects and BPF programs."""

from __future__ import annotations

import struct
from dataclasses import replace

from netqos.host.network import bypass
from netqos.host.network.coexistence import AttachedFilter, Device, ScanResult
from netqos.linux.bpf import Program
from netqos.linux.traffic_control import tc
from netqos.linux.traffic_control.tc import Filter, Flowtable

UP, VETH, IFB, OTHER = 2, 7, 9, 20


def hooked(hook: str, *, program: int = 0, target: int = 0) -> AttachedFilter:
    kind, name = ("bpf", "a program") if program else ("u32", "")
    return AttachedFilter(
        hook=hook, by="tcx", filter=Filter(kind=kind, program=name, program_id=program, target=target)
    )


def device(index: int, *filters: AttachedFilter, kind: str = "veth", xdp: int = 0) -> Device:
    return Device(index=index, name=f"dev{index}", kind=kind, hooked=filters, xdp=xdp)


def found(*devices: Device, **more: object) -> list[tuple[str, str, str]]:
    seen = replace(
        ScanResult(devices={scanned_device.index: scanned_device for scanned_device in devices}), **more
    )  # type: ignore[arg-type]
    return [
        (finding.code, finding.severity.value, finding.subject) for finding in bypass.findings(seen, [UP])
    ]


def test_no_findings_without_foreign_objects() -> None:
    assert found(device(UP, kind=""), device(VETH)) == []


def test_software_and_offloaded_flowtables_are_reported() -> None:
    tables = [
        Flowtable(name="inet x f", devices=("eth0", "veth7"), is_offloaded=offloaded)
        for offloaded in (False, True)
    ]
    assert found(flowtables=(tables[0],)) == [("flowtable-bypass", "warning", "flowtable inet x f")]
    soft, hard = (
        bypass.findings(ScanResult(flowtables=(flowtable,)), [UP])[0].message for flowtable in tables
    )
    assert "`unknown` leaf of L1" in soft
    assert "no qdisc" not in soft
    assert "no qdisc" in hard
    assert found(flowtables=(replace(tables[0], devices=()),)) == []


def test_a_redirect_is_a_bypass_unless_it_targets_an_ifb() -> None:
    assert found(device(VETH, hooked("ingress", target=UP)), device(UP, kind="")) == [
        ("redirect-bypass", "warning", "dev7")
    ]
    assert found(device(VETH, hooked("ingress", target=IFB)), device(IFB, kind="ifb")) == []
    assert found(device(OTHER, hooked("ingress", target=UP), kind="dummy")) == [], "not a pod's device"


def test_each_program_is_reported_once_and_known_redirectors_are_warnings() -> None:
    names = {5: Program(id=5, name="cil_from_contai"), 6: Program(id=6, name="watcher"), 7: Program(id=7)}
    devices = [device(index, hooked("ingress", program=5)) for index in range(10, 15)]
    assert found(*devices, programs=names) == [("program-may-bypass", "warning", "cil_from_contai (5)")]
    reported = bypass.findings(
        ScanResult(
            devices={scanned_device.index: scanned_device for scanned_device in devices}, programs=names
        ),
        [UP],
    )
    assert "dev10, dev11, dev12 and 2 more" in reported[0].message
    assert found(device(UP, hooked("egress", program=6), kind=""), programs=names) == [
        ("program-may-bypass", "info", "watcher (6)")
    ]
    assert found(device(VETH, hooked("egress", program=7)), programs=names) == [
        ("program-may-bypass", "info", "a program (7)")
    ]
    assert (
        found(device(VETH, hooked("egress", program=8)), programs={8: Program(id=8, name="netqos_rx")}) == []
    )


def test_xdp() -> None:
    assert found(device(UP, xdp=3, kind=""), device(VETH, xdp=3)) == [
        ("xdp-may-bypass", "info", "dev2, dev7")
    ]


def test_the_uplinks_egress_program_is_named() -> None:
    seen = ScanResult(devices={UP: device(UP, hooked("ingress", program=4), hooked("egress", program=5))})
    assert bypass.egress_program(seen, UP) == "a program"
    assert bypass.egress_program(seen, VETH) == ""


def attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)


def test_a_flowtable_message_is_decoded() -> None:
    names = b"".join(attribute(1, name) for name in (b"eth0\0", b"veth1234567\0"))
    hook = (
        attribute(1, struct.pack(">I", 0))
        + attribute(2, struct.pack(">i", -300))
        + attribute(3 | 0x8000, names)
    )
    body = b"\x01\x00\x00\x07" + attribute(1, b"fw\0") + attribute(2, b"fast\0")
    body += attribute(4, struct.pack(">I", 2)) + attribute(3 | 0x8000, hook)
    plain = Flowtable(name="inet fw fast", devices=("eth0", "veth1234567"), is_offloaded=False)
    assert tc.decode_flowtable(body) == plain
    offloaded = bytes(body + attribute(7, struct.pack(">I", 1)))
    assert tc.decode_flowtable(offloaded) == replace(plain, is_offloaded=True)
