"""Loading, pinning and the maps, with each way in which they fail."""

import ctypes
import struct
import sys
from dataclasses import replace

import pytest

from netqos.errors import Rejected
from netqos.host.evidence.counting import CountingPrograms
from netqos.host.windows.programs import WindowPrograms
from netqos.linux.ebpf import libbpf
from netqos.linux.ebpf.syscall import MapShape
from netqos.model.levels import Direction, Level, PerDirection
from netqos.rig.processes import run_tool
from netqos_ebpf.kernel import errors, layout, pins
from netqos_ebpf.kernel.datapath import OBJECT_FILE, Datapath, remove
from netqos_ebpf.kernel.values import (
    FIRST_SLOT,
    SLOTS,
    Downloads,
    Mode,
    Policy,
    Program,
    Slot,
    Tunnel,
    Uplink,
)
from testbed.bpf.node import attach_all, counted, deliver
from testbed.bpf.programs import G, M, bands, compiled, slot
from testbed.environment import ROOT

TX, RX = Direction


def ids(datapath):
    return {name: descriptor.id for name, descriptor in datapath.descriptors.items()}


@pytest.mark.parametrize(
    "committed",
    [
        OBJECT_FILE,
        CountingPrograms.OBJECT_FILE,
        WindowPrograms.OBJECT_FILE,
        WindowPrograms.ADOPTING_OBJECT_FILE,
    ],
    ids=lambda path: path.name,
)
def test_committed_object_is_built_from_the_sources(tmp_path, committed):
    compiler = run_tool([str(ROOT / "bpf/build"), "--check"], check=False)
    if compiler.returncode:
        pytest.skip(compiler.stderr.strip())
    run_tool(["cp", "-r", str(ROOT / "bpf"), str(tmp_path)])
    run_tool(
        [str(tmp_path / "bpf/build"), str(tmp_path / f"bpf/{committed.stem}.c"), str(tmp_path / "built.o")],
        timeout_s=50,
    )
    assert (tmp_path / "built.o").read_bytes() == committed.read_bytes(), (
        "run ./dev bpf and commit the object"
    )


def test_python_and_c_agree_on_the_maps():
    with Datapath.open(None) as datapath:
        shapes = {
            name: MapShape.of(descriptor)
            for name, descriptor in datapath.descriptors.items()
            if descriptor.kind == "map"
        }
        assert shapes == layout.MAPS
        assert not datapath.is_pinned()


def test_second_process_finds_the_same_objects_and_settings(root):
    policy = Policy(mode=Mode.HOLD, total_bps=400 * G + 1, levels=bands(400 * G), horizon_ns=7 * M)
    rule = Slot(
        owner="ü" * 32,
        level=PerDirection(tx=Level.L2, rx=Level.L0),
        limit_bps=PerDirection(tx=None, rx=6 * G),
        minimum_bps=PerDirection(tx=None, rx=1001),
        parent=FIRST_SLOT,
        direction=RX,
        limits_local=True,
        by_flow=True,
        is_overloading=True,
    )
    downloads = Downloads(level=Level.L2, is_overloading=True)
    uplink = Uplink(
        tx_domain=7,
        rx_domain=2,
        is_ethernet=False,
        tunnel=Tunnel.WIREGUARD,
        has_flows=True,
        has_siblings=True,
    )
    assert Datapath.existing(root) is None
    assert not root.exists()
    with Datapath.open(root) as first:
        first.set_policy(7, RX, policy)
        first.set_policy(0, TX, Policy(mode=Mode.OFF))
        first.set_slot(SLOTS - 1, rule)
        first.uplinks.set(3, uplink)
        first.cgroups.set(2**40, 17)
        for address in ("10.0.0.1", "fd00::1", "10.0.0.2"):
            first.addresses.set(address, 18)
        first.addresses.delete("10.0.0.2")
        first.addresses.delete("10.0.0.2")
        first.set_sibling("fd00::1", 18)
        first.set_downloads(downloads)
        before = ids(first)
    for reopen in (Datapath.open, Datapath.existing):
        with reopen(root) as second:
            assert ids(second) == before
            assert second.is_pinned()
            assert second.policies() == {(7, RX): policy, (0, TX): Policy(mode=Mode.OFF)}
            assert second.slots() == {SLOTS - 1: rule}
            assert second.uplinks.items() == {3: uplink}
            assert second.cgroups.items() == {2**40: 17}
            assert second.addresses.items() == {"10.0.0.1": 18, "fd00::1": 18}
            assert (second.siblings(), second.downloads()) == ({"fd00::1": (18, False)}, downloads)


def test_deleted_pin_is_noticed_and_the_other_maps_are_kept(root):
    with Datapath.open(root) as first:
        first.set_slot(FIRST_SLOT, slot())
        (root / "v1/maps/nq_devices").unlink()
        assert not first.is_pinned()
        assert Datapath.existing(root) is None
        with Datapath.open(root) as second:
            changed = {name for name, _ in ids(second).items() - ids(first).items()}
            assert changed == {"nq_devices", *(program.value for program in Program)}
            assert second.slots() == {FIRST_SLOT: slot()}
            assert not first.is_pinned()


@pytest.mark.parametrize(
    "change",
    [
        lambda path: path.set_slot(SLOTS, slot()),
        lambda path: path.set_slot(FIRST_SLOT - 1, slot()),
        lambda path: path.set_slot(FIRST_SLOT, replace(slot(Level.L0), limit_bps=PerDirection(tx=M, rx=0))),
        lambda path: path.set_slot(FIRST_SLOT, replace(slot(Level.L0), owner="x" * 65)),
        lambda path: path.set_policy(8, TX, Policy(mode=Mode.EDT)),
        lambda path: path.set_policy(0, TX, Policy(mode=Mode.HOLD)),
        lambda path: path.set_policy(0, TX, Policy(mode=Mode.EDT, horizon_ns=0)),
        lambda path: path.addresses.set("10.0.0", FIRST_SLOT),
        lambda path: path.addresses.set("10.0.0.1", SLOTS),
    ],
    ids=[
        "high-slot",
        "built-in-slot",
        "limit",
        "owner",
        "domain",
        "mode",
        "horizon",
        "address",
        "mapped-slot",
    ],
)
def test_value_out_of_range_changes_nothing(path, change):
    with pytest.raises(Rejected):
        change(path)
    assert (path.slots(), path.policies(), path.addresses.items()) == ({FIRST_SLOT: slot()}, {}, {})


def test_full_map_keeps_its_entries_and_accepts_changes_to_them(path):
    for index in range(1, 65):
        path.uplinks.set(index, Uplink())
    with pytest.raises(errors.MapFull) as raised:
        path.uplinks.set(65, Uplink())
    assert raised.value.map_name == "nq_uplinks"
    path.uplinks.set(64, Uplink(tx_domain=1))
    assert len(path.uplinks.items()) == 64


def test_ordinary_folder_is_no_bpffs(tmp_path):
    with pytest.raises(errors.NoBpffs):
        Datapath.open(tmp_path / "netqos")
    assert Datapath.existing(tmp_path / "netqos") is None
    assert list(tmp_path.iterdir()) == []


def test_read_only_bpffs_is_reported(root):
    run_tool(["mount", "-o", "remount,bind,ro", str(root.parent)])
    with pytest.raises(errors.NoBpffs, match="not writable"):
        Datapath.open(root)


def test_missing_libbpf(monkeypatch):
    monkeypatch.setattr(libbpf, "LIBRARY", "libbpf.so.absent")
    with pytest.raises(errors.NoLibbpf):
        Datapath.open(None)


def keep_capabilities(*bits):
    mask = sum(1 << bit for bit in bits)
    data = struct.pack("=6I", *[mask & 0xFFFFFFFF] * 2, 0, *[mask >> 32] * 2, 0)
    assert ctypes.CDLL(None).capset(struct.pack("=Ii", 0x20080522, 0), data) == 0


NET_ADMIN, PERFMON, BPF = 12, 38, 39


@pytest.mark.parametrize(
    ("kept", "missing"),
    [
        ((NET_ADMIN, BPF), ("CAP_PERFMON",)),
        ((NET_ADMIN,), ("CAP_BPF", "CAP_PERFMON")),
        ((BPF, PERFMON), ("CAP_NET_ADMIN",)),
    ],
)
def test_missing_capabilities_are_named(rig, root, kept, missing):
    def load():
        keep_capabilities(*kept)
        with pytest.raises(errors.MissingCapabilities) as raised:
            Datapath.open(root)
        return raised.value.missing

    assert rig.node.call(load) == missing
    assert not root.exists()


ATTACH_AND_REMOVE = """
import pathlib, sys
from netqos_ebpf.kernel.datapath import Datapath, remove
from netqos_ebpf.kernel.values import Program
root = pathlib.Path(sys.argv[1])
with Datapath.open(root, use_tcx=sys.argv[2] == "tcx") as datapath:
    attached = datapath.hooks.attach(1, Program.TO_WIRE)
    remove(root)
    print(attached.is_first, attached.is_current, datapath.hooks.attached())
"""


@pytest.mark.parametrize("installation", ["systemd", "chart"])
def test_the_shipped_rights_are_enough(rig, root, kind, installation):
    """Before Linux 5.11, maps count against RLIMIT_MEMLOCK. libbpf lifts it once per process, so start a new one."""
    capabilities, memlock = "+net_admin,+bpf,+perfmon", 64 << 10
    if installation == "chart":  # with memlock=true
        capabilities += ",+sys_resource"
    else:
        assert "LimitMEMLOCK=infinity" in (ROOT / "systemd/netqosd.service").read_text().splitlines()
        if rig.node.run(["prlimit", "--memlock=unlimited", "true"], check=False).returncode == 0:
            memlock = "unlimited"  # a sandbox may forbid that
    confined = ["prlimit", f"--memlock={memlock}", "setpriv", f"--bounding-set=-all,{capabilities}"]
    done = rig.node.run([*confined, sys.executable, "-c", ATTACH_AND_REMOVE, str(root), kind], timeout_s=50)
    assert done.stdout == "True True ()\n"


def test_refused_upgrade_leaves_the_running_programs(rig, root, tmp_path):
    source = tmp_path / "refused.bpf.c"
    source.write_text(
        '#include "maps.h"\nSEC("tc") int unchecked(struct __sk_buff *skb) { return *(int *)(long)skb->data; }\n'
    )
    with Datapath.open(root) as running:
        numbers = attach_all(rig, running)
        running.set_slot(numbers["web"], slot())
        with pytest.raises(errors.VerifierRefused) as raised:
            Datapath.open(root, object_file=compiled(source, tmp_path))
        assert "invalid access to packet" in raised.value.log
        assert running.is_pinned()
        deliver(rig.pod("web"), rig.wire)
        assert counted(running, numbers["web"]) >= 20


@pytest.mark.parametrize("foreign", ["cni", "cni_accept", "folder", "symlink"])
def test_foreign_object_at_a_pin_path_is_never_replaced(rig, root, cni, foreign):
    pin = root / "v1/maps/nq_slots"
    pin.parent.mkdir(parents=True)
    if foreign == "folder":
        pin.mkdir()
    elif foreign == "symlink":
        pin.symlink_to("elsewhere")
    else:
        cni.descriptors[foreign].pin(pin)
    for attempt in (Datapath.open, Datapath.existing):
        with pytest.raises(errors.ForeignPin) as raised:
            attempt(root)
        assert raised.value.path == pin
    rig.node.call(remove, root)
    assert list(pin.parent.iterdir()) == [pin]


def test_foreign_object_in_place_of_the_folder(root, cni):
    cni.descriptors["cni"].pin(root)
    with pytest.raises(errors.ForeignPin):
        Datapath.open(root)


def test_older_layout_keeps_running_until_it_is_replaced(rig, root, kind):
    with Datapath.open(root, use_tcx=kind == "tcx") as old:
        number = attach_all(rig, old)["web"]
        old.set_slot(number, slot())
        (root / "v1").rename(root / "v0")
        with pytest.raises(errors.OtherLayout) as raised:
            Datapath.open(root)
        assert raised.value.versions == (0,)
        deliver(rig.pod("web"), rig.wire)
        assert counted(old, number) >= 20

        with Datapath.open(root, use_tcx=kind == "tcx", beside_other_layouts=True) as new:
            new.set_slot(number, slot())
            pins.remove_other_layouts(root)
            attach_all(rig, new)
            before = counted(old, number)
            deliver(rig.pod("web"), rig.wire)
            assert counted(new, number) >= 20
            assert counted(old, number) == before
    assert [entry.name for entry in root.iterdir()] == ["v1"]
