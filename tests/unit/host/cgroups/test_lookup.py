"""Cgroup lookup, on plain folders that imitate /proc and /sys/fs/cgroup."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.host.cgroups.hierarchy import Hierarchy, Mode, detect
from netqos.host.cgroups.lookup import Cgroup, Cgroups
from netqos.host.cgroups.pods import pod_paths, pod_uid
from netqos.model.health import Severity
from netqos.model.ids import CgroupPath, PodUid
from netqos.model.inputs import KubernetesQos
from tests.unit.host.trees import FakeHost

UID = PodUid("0f3b7d52-6c1e-4f8a-9b0d-2a4e6c8f1a3b")
UID_ = UID.replace("-", "_")
NGINX = CgroupPath("/system.slice/nginx.service")


@pytest.fixture
def host(tmp_path: Path) -> FakeHost:
    return FakeHost(tmp_path)


@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        ("v2", Hierarchy(mode=Mode.UNIFIED, tree=Path("/R"))),
        (
            "hybrid",
            Hierarchy(
                mode=Mode.HYBRID,
                tree=Path("/R/unified"),
                prefix="unified",
                net_cls=Path("/R/net_cls,net_prio"),
            ),
        ),
        ("v1", Hierarchy(mode=Mode.LEGACY, tree=Path("/R/systemd"), net_cls=Path("/R/net_cls,net_prio"))),
        ("nothing", Hierarchy(mode=Mode.NONE)),
    ],
)
def test_the_hierarchy_is_detected_from_the_mounts(tmp_path: Path, mode: str, expected: Hierarchy) -> None:
    host = FakeHost(tmp_path, mode)
    hierarchy = detect(host.cgroup, proc_root=host.proc)
    assert str(hierarchy).replace(str(host.cgroup), "/R") == str(expected)


def test_v1_without_a_systemd_tree(tmp_path: Path) -> None:
    host = FakeHost(tmp_path, "v1")
    mounts = host.proc / "self/mountinfo"
    mounts.write_text(
        mounts.read_text().replace("name=systemd", "memory").replace("/systemd rw", "/memory rw")
    )
    hierarchy = detect(host.cgroup, proc_root=host.proc)
    assert (hierarchy.mode, hierarchy.tree) == (Mode.LEGACY, None)
    cgroups = host.cgroups()
    assert (cgroups.unit("nginx"), cgroups.locate(NGINX), cgroups.pod(UID)) == (None, None, None)


def test_a_later_mount_hides_an_earlier_one(host: FakeHost) -> None:
    with (host.proc / "self/mountinfo").open("a") as mounts:
        mounts.write("garbage\n9 1 0:9 / - x\n")
        mounts.write(f"9 1 0:9 / {str(host.cgroup).replace(' ', chr(92) + '040')} rw - tmpfs tmpfs rw\n")
    assert detect(host.cgroup, proc_root=host.proc).mode is Mode.NONE


def test_a_mounted_subtree_is_not_whole(host: FakeHost) -> None:
    mounts = host.proc / "self/mountinfo"
    mounts.write_text(mounts.read_text().replace("0:2 / ", "0:2 /docker/0a1b "))
    assert not detect(host.cgroup, proc_root=host.proc).is_whole


def test_the_hosts_tree_is_whole_from_a_containers_namespace_too(host: FakeHost) -> None:
    mounts = host.proc / "self/mountinfo"
    mounts.write_text(mounts.read_text().replace("0:2 / ", "0:2 /../../.. "))
    assert detect(host.cgroup, proc_root=host.proc).is_whole
    mounts.write_text(mounts.read_text().replace("0:2 /../../.. ", "0:2 /../x "))
    assert not detect(host.cgroup, proc_root=host.proc).is_whole


def test_in_a_container_a_pod_lists_its_matchable_descendants(host: FakeHost) -> None:
    """The pod is at depth 3 and the namespace at depth 4. A cgroup at depth 4 is matched directly."""
    pod = CgroupPath(f"/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{UID_}.slice")
    containers = [f"{pod}/cri-containerd-{name}.scope" for name in ("a", "b")]
    host.make(*containers, f"{containers[0]}/init", NGINX, "/a/b/c/d")
    in_container = host.cgroups()
    assert (in_container.hierarchy.begins_at, in_container.locate(pod)) == (
        0,
        Cgroup(path=pod, id=host.inode(pod)),
    )
    mounts = host.proc / "self/mountinfo"
    mounts.write_text(mounts.read_text().replace("0:2 / ", "0:2 /../../../.. "))
    cgroups = host.cgroups()
    assert cgroups.hierarchy.begins_at == 4
    assert cgroups.pods({UID: None}) == {
        UID: Cgroup(path=pod, id=host.inode(pod), inner=host.ids(containers))  # type: ignore[arg-type]
    }
    found_one = cgroups.locate(CgroupPath("/a"))
    assert found_one is not None
    assert found_one.inner == (("/a/b/c/d", host.inode("/a/b/c/d")),)
    deep = cgroups.locate(CgroupPath("/a/b/c/d"))
    assert deep == Cgroup(path=CgroupPath("/a/b/c/d"), id=host.inode("/a/b/c/d"))
    assert cgroups.locate(NGINX) == Cgroup(path=NGINX, id=host.inode(NGINX))


def test_a_symlink_to_the_tree_is_followed(host: FakeHost, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(host.cgroup)
    assert detect(tmp_path / "link", proc_root=host.proc).mode is Mode.UNIFIED


def test_without_proc_there_is_no_hierarchy(tmp_path: Path) -> None:
    assert detect(tmp_path, proc_root=tmp_path) == Hierarchy(mode=Mode.NONE)


@pytest.mark.parametrize(
    ("mode", "codes"),
    [("v2", []), ("hybrid", []), ("v1", ["cgroup-v1-only"]), ("nothing", ["cgroup-missing"])],
)
def test_limitations_of_the_hierarchy_are_reported(tmp_path: Path, mode: str, codes: list[str]) -> None:
    assert [finding.code for finding in FakeHost(tmp_path, mode).cgroups().findings()] == codes


@pytest.mark.parametrize(
    ("own", "severity"),
    [("/", Severity.WARNING), ("/system.slice/netqosd.service", Severity.INFO)],
    ids=["a-container", "a-node-in-a-container"],
)
def test_a_partly_visible_tree_is_reported(host: FakeHost, own: str, severity: Severity) -> None:
    """The subtree is a whole node if this process is one of its units."""
    host.put("/", "cgroup.type", "domain\n")
    host.place_self(f"0::{own}")
    reported = [(finding.code, finding.severity) for finding in host.cgroups().findings()]
    assert reported == [("cgroup-namespace", severity)]


def test_a_subtree_that_contains_the_daemons_pod_is_a_node(host: FakeHost) -> None:
    host.put("/", "cgroup.type", "domain\n")
    host.place_self("0::/")
    host.run(f"/kubepods/burstable/pod{UID}/container", os.getpid())
    assert [finding.severity for finding in host.cgroups().findings()] == [Severity.INFO]


def test_this_machine_has_some_hierarchy() -> None:
    cgroups = Cgroups()
    assert cgroups.hierarchy.mode is not Mode.NONE
    if cgroups.hierarchy.mode is not Mode.LEGACY:
        assert cgroups.hierarchy.tree is not None
        inode = cgroups.hierarchy.tree.stat().st_ino
        assert cgroups.locate(CgroupPath("/")) == Cgroup(path=CgroupPath("/"), id=inode)


@pytest.mark.parametrize("mode", ["v2", "hybrid"])
def test_a_recreated_cgroup_has_a_new_id(tmp_path: Path, mode: str) -> None:
    host = FakeHost(tmp_path, mode)
    cgroups = host.cgroups()
    assert cgroups.locate(NGINX) is None
    host.make(NGINX)
    assert cgroups.locate(NGINX) == Cgroup(path=NGINX, id=host.inode(NGINX))
    shutil.move(host.tree / NGINX[1:], tmp_path / "gone")  # keeps the old inode taken
    assert cgroups.locate(NGINX) is None
    host.make(NGINX)
    assert cgroups.locate(NGINX) == Cgroup(path=NGINX, id=host.inode(NGINX))


def test_in_v1_a_cgroup_has_a_path_but_no_id(tmp_path: Path) -> None:
    host = FakeHost(tmp_path, "v1")
    host.make(NGINX)
    assert host.cgroups().locate(NGINX) == Cgroup(path=NGINX, id=None)
    assert host.cgroups().unit("nginx") == NGINX


@pytest.mark.parametrize("path", ["/../outside", "/a/../../outside", "outside", "", "/x\0y", "/cgroup.procs"])
def test_a_path_never_leaves_the_tree(host: FakeHost, tmp_path: Path, path: str) -> None:
    (tmp_path / "outside").mkdir()
    host.put("/", "cgroup.procs", "")
    assert host.cgroups().locate(CgroupPath(path)) is None


def test_units_are_found_below_any_slice(host: FakeHost) -> None:
    paths = {
        "nginx.service": "/system.slice/nginx.service",
        "web@blue.service": "/system.slice/system-web.slice/web@blue.service",
        r"a\x2db.service": r"/special.slice/special-deep.slice/a\x2db.service",
        "memory.service": "/system.slice/_memory.service",
        "docker-0a1b.scope": "/system.slice/docker-0a1b.scope",
        "special-deep.slice": "/special.slice/special-deep.slice",
        "init.scope": "/init.scope",
    }
    host.make(*paths.values())
    assert host.cgroups().units(paths) == paths
    assert host.cgroups().unit("nginx") == paths["nginx.service"]


def test_cgroups_inside_a_service_or_pod_are_not_units(host: FakeHost) -> None:
    host.make(
        "/user.slice/user-1000.slice/user@1000.service/app.slice/nginx.service",
        "/machine.slice/machine-a.scope/system.slice/nginx.service",
        f"/kubepods.slice/kubepods-pod{UID_}.slice/nginx.service",
    )
    assert host.cgroups().unit("nginx") is None


def test_a_unit_that_moved_is_found_again(host: FakeHost) -> None:
    cgroups = host.cgroups()
    host.make(NGINX)
    assert cgroups.unit("nginx") == NGINX
    (host.tree / NGINX[1:]).rmdir()
    assert cgroups.unit("nginx") is None
    host.make("/web.slice/nginx.service")
    assert cgroups.unit("nginx") == "/web.slice/nginx.service"


def test_a_unit_is_found_once_it_starts(host: FakeHost) -> None:
    cgroups = host.cgroups()
    host.make(NGINX)
    assert [cgroups.unit(name) for name in ("sshd", "kubelet", "sshd", "kubelet")] == [None] * 4
    host.make("/system.slice/system-deep.slice/sshd.service")
    assert cgroups.unit("sshd") == "/system.slice/system-deep.slice/sshd.service"
    assert cgroups.unit("nginx") == NGINX


def test_a_unit_that_replaces_another_is_found(host: FakeHost) -> None:
    cgroups, slice_ = host.cgroups(), host.tree / "system.slice"
    host.make(NGINX)
    before = slice_.stat()
    assert cgroups.unit("sshd") is None
    (host.tree / NGINX[1:]).rmdir()
    host.make("/system.slice/sshd.service")
    os.utime(slice_, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert cgroups.unit("sshd") == "/system.slice/sshd.service"


@pytest.mark.parametrize("name", ["", "../x", "a/b.service", "a b", "x\n"])
def test_invalid_unit_names_are_ignored(host: FakeHost, name: str) -> None:
    host.make("/system.slice/x.service")
    assert host.cgroups().unit(name) is None


def test_symlinks_and_files_are_not_cgroups(host: FakeHost, tmp_path: Path) -> None:
    (tmp_path / "elsewhere/nginx.service").mkdir(parents=True)
    (host.tree / "trap.slice").symlink_to(tmp_path / "elsewhere")
    host.put("/system.slice", "nginx.service", "a file")
    assert host.cgroups().unit("nginx") is None


KUBELET_POD = f"kubelet-kubepods-besteffort-pod{UID_}.slice"
PODS = [
    (
        f"/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{UID_}.slice",
        KubernetesQos.BEST_EFFORT,
    ),
    (f"/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{UID_}.slice", KubernetesQos.BURSTABLE),
    (f"/kubepods.slice/kubepods-pod{UID_}.slice", KubernetesQos.GUARANTEED),
    (f"/kubepods/besteffort/pod{UID}", KubernetesQos.BEST_EFFORT),
    (f"/kubepods/burstable/pod{UID}", KubernetesQos.BURSTABLE),
    (f"/kubepods/pod{UID}", KubernetesQos.GUARANTEED),
    (
        f"/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-besteffort.slice/{KUBELET_POD}",
        KubernetesQos.BEST_EFFORT,
    ),
    (f"/kubelet/kubepods/besteffort/pod{UID}", KubernetesQos.BEST_EFFORT),
]


@pytest.mark.parametrize(("path", "qos"), PODS)
def test_a_pod_is_found_with_either_driver_and_root(host: FakeHost, path: str, qos: KubernetesQos) -> None:
    cgroups = host.cgroups()
    assert cgroups.pod(UID, qos) is None
    host.make(path, "/system.slice/kubepods.service")
    assert cgroups.pod(UID, qos) == path
    assert cgroups.pod(UID) == path
    others = [other for other in KubernetesQos if other is not qos]
    assert [cgroups.pod(UID, other) for other in others] == [None, None]
    assert pod_uid(path) == UID
    assert pod_uid(f"{path}/cri-containerd-0a.scope") == UID


def test_the_populated_cgroup_is_preferred(host: FakeHost) -> None:
    cgroups = host.cgroups()
    left_over, used = PODS[0][0], PODS[3][0]
    host.make(left_over, used)
    assert cgroups.pod(UID) == left_over
    host.put(used, "cgroup.events", "populated 1\nfrozen 0\n")
    assert cgroups.pod(UID) == used


@pytest.mark.parametrize("uid", ["../../x", "a/b", ".", "..", "/x"])
def test_a_hostile_uid_finds_nothing(host: FakeHost, uid: str) -> None:
    host.make("/kubepods/podx", "/x")
    assert host.cgroups().pod(PodUid(uid)) is None


@given(
    st.sampled_from(["/kubepods", "/kubepods.slice", "/a/kubepods", "/a.slice/a-kubepods.slice"]),
    st.uuids().map(lambda made: PodUid(str(made))),
    st.none() | st.sampled_from(KubernetesQos),
)
def test_every_pod_path_maps_back_to_its_uid(root: str, uid: PodUid, qos: KubernetesQos | None) -> None:
    paths = list(pod_paths(root, uid, qos))
    assert len(paths) == (3 if qos is None else 1)
    assert {pod_uid(path) for path in paths} == {uid}


@pytest.mark.parametrize(
    "path", ["/", "/system.slice/podman.service", "/kubepods.slice", "/kubepods/burstable", "/podx"]
)
def test_other_cgroups_name_no_pod(path: str) -> None:
    assert pod_uid(path) is None


def test_a_static_pod_has_a_uid_without_dashes(host: FakeHost) -> None:
    uid = PodUid("6d4b75cb6d4b75cb6d4b75cb6d4b75cb")
    host.make(f"/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{uid}.slice")
    path = host.cgroups().pod(uid)
    assert path is not None
    assert pod_uid(path) == uid


def test_critical_cgroups_are_listed(host: FakeHost) -> None:
    critical = [
        "/runtime.slice/containerd.service",
        "/runtime.slice/kubelet.service",
        "/system.slice/netqosd.service",
        "/system.slice/ssh.service",
        "/system.slice/system-sshd.slice",
    ]
    host.make(*critical, NGINX)
    host.place_self("3:cpu:/elsewhere", "0::/system.slice/netqosd.service")
    assert host.cgroups().critical() == host.ids(critical)


@pytest.mark.parametrize(
    "pod",
    [
        f"/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{UID_}.slice",
        f"/kubepods.slice/kubepods-pod{UID_}.slice",
        f"/kubepods/besteffort/pod{UID}",
    ],
)
def test_a_daemon_in_a_container_is_found_by_its_pid(host: FakeHost, pod: str) -> None:
    host.run(pod.replace("0f3b7d52", "11111111"), 7, 0)
    host.make(pod)
    host.place_self("0::/")
    host.put(f"{pod}/cri-containerd-1.scope", "cgroup.procs", f"0\n{os.getpid()}\n")
    cgroups = host.cgroups()
    assert cgroups.critical() == host.ids([pod])
    assert cgroups.own() == pod


@pytest.mark.parametrize(
    "own", ["0::/", "0::/user.slice/user-0.slice/session-3.scope", "0::/../../x", "4:memory:/x", "garbage"]
)
def test_a_daemon_started_by_hand_does_not_make_its_session_critical(host: FakeHost, own: str) -> None:
    host.make("/user.slice/user-0.slice/session-3.scope", "/x")
    host.place_self(own)
    assert host.cgroups().critical() == ()


def test_in_v1_nothing_is_critical_by_cgroup(tmp_path: Path) -> None:
    host = FakeHost(tmp_path, "v1")
    host.make("/system.slice/ssh.service")
    assert host.cgroups().critical() == ()


def test_processes_of_another_network_namespace(host: FakeHost) -> None:
    cgroups = host.cgroups()
    host.run("/system.slice/host.service", 11)
    host.run("/system.slice/podman.scope/container", 12, network=2)
    host.put("/system.slice/gone.service", "cgroup.procs", "999\n")
    host.put("/system.slice/foreign.service", "cgroup.procs", "0\n")
    paths = ["host.service", "podman.scope", "gone.service", "foreign.service", "missing.service"]
    assert [cgroups.is_elsewhere(CgroupPath(f"/system.slice/{path}")) for path in paths] == [
        False,
        True,
        False,
        False,
        False,
    ]
