"""Attaching and detaching, alone and beside other programs."""

import asyncio
import contextlib
import os
import signal
import time

import pytest

from netqos.host import pod_hooks
from netqos.host.windows.programs import Membership
from netqos.host.windows.uplinks import NodeWindowPrograms
from netqos.model.levels import Direction
from netqos.model.windows import REST_OF_HOST_UID, Group
from netqos.rig.networks import MASQUERADED, NETWORKS
from netqos.rig.node import Rig
from netqos_ebpf.kernel import errors
from netqos_ebpf.kernel.datapath import Datapath, remove
from netqos_ebpf.kernel.values import FIRST_SLOT, Mode, Policy, Program, Tunnel, Uplink
from testbed.bpf.node import attach_all, counted, deliver, ifindex
from testbed.bpf.programs import slot
from testbed.waiting import wait_until

TX, RX = Direction
WEB = FIRST_SLOT


@pytest.fixture
def datapath(root, kind):
    with Datapath.open(root, use_tcx=kind == "tcx") as opened:
        opened.set_slot(WEB, slot())
        yield opened


def attached(rig, datapath):
    return datapath.hooks.attached(rig.node.path)


def tc(rig, command):
    return rig.node.run(["tc", *command.split()]).stdout


def test_limit_survives_kill_and_nothing_is_attached_again(rig, root, kind):
    def daemon():
        datapath = Datapath.open(root, use_tcx=kind == "tcx")
        datapath.set_slot(WEB, slot(limit_bps=1000))
        datapath.set_policy(0, TX, Policy(mode=Mode.POLICE))
        attach_all(rig, datapath)
        (rig.folder / "attached").touch()
        os.kill(os.getpid(), signal.SIGKILL)

    def state(datapath):
        return attached(rig, datapath), {path: path.stat().st_ino for path in root.rglob("*")}

    rig.node.fork(daemon)
    wait_until((rig.folder / "attached").exists)
    rig.pod("web").run(
        ["bash", "-c", f"for i in {{1..30}}; do printf %999s >/dev/udp/{rig.wire.address}/9; done"]
    )
    with Datapath.existing(root) as reader:
        assert reader.counters()[WEB, TX].drops >= 20
        before = state(reader)
    assert [(attachment.kind, attachment.is_first, attachment.is_current) for attachment in before[0]] == [
        (kind, True, True)
    ] * 4
    with Datapath.open(root, use_tcx=kind == "tcx") as restarted:
        attach_all(rig, restarted)
        assert state(restarted) == before


def test_upgrade_swaps_the_programs_and_keeps_the_counters(rig, root, kind, whole_path_object):
    with Datapath.open(root, use_tcx=kind == "tcx", object_file=whole_path_object) as old:
        old.set_slot(WEB, slot())
        attach_all(rig, old)
    deliver(rig.pod("web"), rig.wire)
    links = {path: path.stat().st_ino for path in root.glob("v1/links/*")}
    with Datapath.open(root, use_tcx=kind == "tcx") as new:
        assert [attachment.is_current for attachment in attached(rig, new)] == [False] * 4
        attach_all(rig, new)
        assert [attachment.is_current for attachment in attached(rig, new)] == [True] * 4
        deliver(rig.pod("web"), rig.wire)
        assert 40 <= counted(new, WEB) < 50
    assert {path: path.stat().st_ino for path in root.glob("v1/links/*")} == links
    assert len(list(root.glob("v1/programs/*"))) == len(Program)


def test_remove_leaves_nothing(rig, root, datapath):
    before = tc(rig, "qdisc show")
    attach_all(rig, datapath)
    rig.node.call(remove, root)
    deliver(rig.pod("web"), rig.wire)
    assert counted(datapath, WEB) < 20
    assert tc(rig, "qdisc show") == before
    assert not root.exists()


@pytest.mark.kernel("tcx")
def test_changing_the_kind_of_hook_leaves_one_program(rig, root):
    for use_tcx, expected in ((False, "clsact"), (True, "tcx"), (False, "clsact")):
        with Datapath.open(root, use_tcx=use_tcx) as datapath:
            attach_all(rig, datapath)
            assert [attachment.kind for attachment in attached(rig, datapath)] == [expected] * 4


def test_deleted_device(rig, root, datapath):
    attach_all(rig, datapath)
    veth = ifindex(rig.node, rig.pod("web").link)
    rig.remove_pod("web")
    assert {attachment.program for attachment in attached(rig, datapath)} == {
        Program.FROM_WIRE,
        Program.TO_WIRE,
    }
    datapath.hooks.prune()
    assert not list(root.glob("v1/links/*_pod-*"))
    with pytest.raises(errors.DeviceGone):
        datapath.hooks.attach(veth, Program.FROM_POD, rig.node.path)
    datapath.hooks.detach(veth, Program.FROM_POD, rig.node.path)


def test_program_that_was_overtaken_moves_to_the_front(rig, datapath, cni, kind):
    attach_all(rig, datapath)
    cni.attach(rig.node, "cni_accept", (rig.uplink, "egress"), kind, first=True)
    assert [attachment.program for attachment in attached(rig, datapath) if not attachment.is_first] == [
        Program.TO_WIRE
    ]
    attach_all(rig, datapath)
    assert [attachment.is_first for attachment in attached(rig, datapath)] == [True] * 4
    deliver(rig.pod("web"), rig.wire)
    assert 20 <= counted(datapath, WEB) < 30
    datapath.hooks.detach(ifindex(rig.node, rig.uplink), Program.TO_WIRE, rig.node.path)
    deliver(rig.pod("web"), rig.wire)
    assert cni.packets == 40


@contextlib.contextmanager
def host_windows(rig):
    """Attach the window programs to the uplink. Provide a function that says whether they are still well placed."""
    uplink = ifindex(rig.node, rig.uplink)
    with rig.node.entered(), asyncio.Runner() as runner:
        programs = NodeWindowPrograms(time.monotonic)
        receivers = programs.set_host({(0, 0): REST_OF_HOST_UID}, {uplink: 14})
        programs.set_groups(dict.fromkeys(receivers, Membership(Group.HOST)))
        runner.run(programs.watch(receivers.keys(), {}))

        def is_well_placed():
            runner.run(programs.detach_misplaced())
            return uplink in programs.attached

        try:
            yield is_well_placed
        finally:
            runner.run(programs.unload())
            programs.close()


def test_a_window_program_notices_that_the_backends_has_moved_ahead_without_it(
    *, rig, datapath, cni, kind, monkeypatch
):
    # The stand-in is open in this process too, and would pass for a program of netqos.
    open_programs, foreign_id = pod_hooks.open_programs, cni.descriptors["cni_accept"].id
    monkeypatch.setattr(
        pod_hooks,
        "open_programs",
        lambda: {key: own for key, own in open_programs().items() if key != foreign_id},
    )
    attach_all(rig, datapath)
    cni.attach(rig.node, "cni_accept", (rig.uplink, "ingress"), kind, first=True)
    with host_windows(rig) as is_well_placed:
        assert is_well_placed()
        attach_all(rig, datapath)
        assert is_well_placed() == (kind != "tcx")  # as a filter, it has already taken the backend's along


@pytest.mark.kernel("clsact", "cls-bpf", "u32")
def test_a_window_filter_follows_the_backends_although_an_earlier_preference_has_become_free(rig, root):
    tc(rig, "qdisc add dev up0 clsact")
    tc(rig, "filter add dev up0 ingress prio 1 u32 match u32 0 0 flowid 1:1")
    with Datapath.open(root, use_tcx=False) as datapath:
        attach_all(rig, datapath)
        tc(rig, "filter del dev up0 ingress prio 1")
        with host_windows(rig):
            shown = tc(rig, "filter show dev up0 ingress")
    assert shown.index("netqos_from") < shown.index("netqos_count")


@pytest.mark.kernel("clsact", "cls-bpf", "u32")
def test_foreign_filter_of_another_kind_at_priority_1_is_reported_and_kept(rig, root):
    tc(rig, "qdisc add dev up0 clsact")
    tc(rig, "filter add dev up0 egress prio 1 u32 match u32 0 0 flowid 1:1")
    before = tc(rig, "filter show dev up0 egress")
    with Datapath.open(root, use_tcx=False) as datapath:
        for _ in range(2):
            attach_all(rig, datapath)
            assert [
                attachment.program for attachment in attached(rig, datapath) if not attachment.is_first
            ] == [Program.TO_WIRE]
    rig.node.call(remove, root)
    assert tc(rig, "filter show dev up0 egress") == before


@pytest.mark.kernel("clsact", "cls-bpf")
@pytest.mark.parametrize("qdisc", ["ingress", "egress_block 7 clsact"])
def test_device_without_a_usable_egress_hook(rig, qdisc):
    tc(rig, f"qdisc add dev up0 {qdisc}")
    with Datapath.open(None) as datapath:
        with pytest.raises(errors.HookUnavailable):
            datapath.hooks.attach(ifindex(rig.node, "up0"), Program.TO_WIRE, rig.node.path)
        assert attached(rig, datapath) == ()


def test_beside_redirect_neigh_and_redirect_peer(rig, datapath, cni, kind):
    web = rig.pod("web")
    cni.redirect_between(rig, web)
    cni.attach(rig.node, "cni_neigh", (web.link, "ingress"), kind)
    cni.attach(rig.node, "cni_peer", (rig.uplink, "ingress"), kind)
    rig.node.set_sysctls({"net/ipv4/conf/up0/forwarding": 0})
    attach_all(rig, datapath)
    datapath.addresses.delete(web.address)
    deliver(web, rig.wire)
    assert 20 <= counted(datapath, WEB, TX) < 30

    datapath.addresses.set(web.address, WEB)
    deliver(rig.wire, web)
    assert counted(datapath, WEB, RX) == 0  # the redirect skips the host-side veth
    assert datapath.hooks.attach(ifindex(web, "eth0"), Program.IN_POD, web.path).is_first
    deliver(rig.wire, web)
    assert datapath.counters()[WEB, RX].bytes == 20 * 1042
    assert cni.packets == 60


def test_packet_that_passes_both_ingress_hooks_is_charged_once(rig, datapath):
    web = rig.pod("web")
    attach_all(rig, datapath)
    datapath.hooks.attach(ifindex(web, "eth0"), Program.IN_POD, web.path)
    deliver(rig.wire, web)
    assert counted(datapath, WEB, RX) == 20


def accept_on_all_ingress_hooks(rig, cni, kind):
    for device in (rig.uplink, rig.pod("web").link):
        cni.attach(rig.node, "cni_accept", (device, "ingress"), kind)


def test_later_program_that_accepts_does_not_hide_masqueraded_traffic(datapath, cni, kind):
    with Rig(pods=("web",), network=MASQUERADED) as rig:
        accept_on_all_ingress_hooks(rig, cni, kind)
        attach_all(rig, datapath)
        deliver(rig.pod("web"), rig.wire)
        deliver(rig.wire, rig.pod("web"))
        assert counted(datapath, WEB, TX) >= 20
        assert counted(datapath, WEB, RX) >= 20
        assert cni.packets == 40


@pytest.mark.kernel("vxlan", "bridge")
def test_later_program_that_accepts_does_not_hide_tunnelled_traffic(datapath, cni, kind):
    with Rig(pods=("web",), network=NETWORKS["vxlan"]) as rig:
        accept_on_all_ingress_hooks(rig, cni, kind)
        attach_all(rig, datapath)
        if kind == "clsact":  # a cls_bpf filter erases the tag, so the tunnel device has to set it again
            tunnel = ifindex(rig.node, "flannel.1")
            datapath.uplinks.set(tunnel, Uplink(tunnel=Tunnel.OVERLAY))
            for program in (Program.TO_WIRE, Program.FROM_WIRE):
                datapath.hooks.attach(tunnel, program, rig.node.path)
        deliver(rig.pod("web"), rig.remote)
        deliver(rig.remote, rig.pod("web"))
        assert 20 <= counted(datapath, WEB, TX) < 35
        assert 20 <= counted(datapath, WEB, RX) < 35
