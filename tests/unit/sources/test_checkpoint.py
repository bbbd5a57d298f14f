from __future__ import annotations

from pathlib import Path

from netqos.host.state import StateFolder
from netqos.kube.pods import KubePod
from netqos.sources.checkpoint import FRESH_TIMES_INTERVAL_S, SAVE_S, KubeCheckpoint
from netqos.testing.clock import FakeClock
from tests.unit.kube.test_pods import pod, read


def some(*uids: str) -> tuple[KubePod, ...]:
    return tuple(read(pod(uid=uid, name=f"name-{uid}")) for uid in uids)


def stamp(path: Path) -> tuple[int, int]:
    found = path.stat()
    return found.st_mtime_ns, found.st_ino


def test_pods_survive_a_restart(tmp_path: Path) -> None:
    clock, pods = FakeClock(), some("a", "b")
    KubeCheckpoint(StateFolder(tmp_path), clock).save(pods, {})
    assert KubeCheckpoint(StateFolder(tmp_path), clock).pods() == pods
    assert KubeCheckpoint(StateFolder(tmp_path / "none"), clock).pods() == ()


def test_pod_writes_are_rate_limited_and_flushed_at_shutdown(tmp_path: Path) -> None:
    clock = FakeClock()
    memory, path = KubeCheckpoint(StateFolder(tmp_path), clock), tmp_path / "pods.json"
    memory.save(some("a"), {})
    first = stamp(path)
    for _ in range(4):
        clock.advance(SAVE_S / 5)
        memory.save(some("a", "b"), {})
    assert stamp(path) == first
    clock.advance(SAVE_S / 5)
    memory.save(some("a", "b"), {})
    assert memory.pods() == some("a", "b")
    memory.save(some("c"), {}, at_end=True)
    assert memory.pods() == some("c")


def test_unchanged_pods_are_rewritten_only_if_the_file_is_lost(tmp_path: Path) -> None:
    clock, pods = FakeClock(), some("a")
    memory, path = KubeCheckpoint(StateFolder(tmp_path), clock), tmp_path / "pods.json"
    memory.save(pods, {})
    first = stamp(path)
    clock.advance(SAVE_S)
    memory.save(tuple(pods), {})
    assert stamp(path) == first
    path.unlink()
    clock.advance(SAVE_S)
    memory.save(pods, {})
    assert memory.pods() == pods


def test_source_age_continues_across_a_restart(tmp_path: Path) -> None:
    clock = FakeClock()
    memory = KubeCheckpoint(StateFolder(tmp_path), clock)
    memory.save((), {"pods": clock.monotonic() - 5, "node": clock.monotonic()})
    clock.advance(20)
    later = KubeCheckpoint(StateFolder(tmp_path), clock).heard()
    assert {name: clock.monotonic() - at_s for name, at_s in later.items()} == {"pods": 25.0, "node": 20.0}


def test_wall_clock_is_used_only_across_a_reboot(tmp_path: Path) -> None:
    clock = FakeClock()
    KubeCheckpoint(StateFolder(tmp_path), clock).save((), {"pods": clock.monotonic()})
    clock.set_wall(clock.wall() + 3600)
    clock.advance(10)
    assert KubeCheckpoint(StateFolder(tmp_path), clock).heard() == {"pods": clock.monotonic() - 10}
    clock.reboot()
    aged_s = clock.monotonic() - KubeCheckpoint(StateFolder(tmp_path), clock).heard()["pods"]
    assert aged_s >= 3610


def test_fresh_times_are_saved_every_minute_and_for_a_new_source(tmp_path: Path) -> None:
    clock = FakeClock()
    memory = KubeCheckpoint(StateFolder(tmp_path), clock)
    began_s = clock.monotonic()
    memory.save((), {"pods": began_s})
    clock.advance(FRESH_TIMES_INTERVAL_S / 2)
    memory.save((), {"pods": clock.monotonic()})
    assert memory.heard() == {"pods": began_s}
    memory.save((), {"node": clock.monotonic()})
    assert memory.heard() == {"pods": began_s, "node": clock.monotonic()}
    clock.advance(FRESH_TIMES_INTERVAL_S)
    memory.save((), {"pods": clock.monotonic(), "node": clock.monotonic()})
    assert set(memory.heard().values()) == {clock.monotonic()}


def test_invalid_documents_are_ignored(tmp_path: Path) -> None:
    state = StateFolder(tmp_path)
    state.save("pods", {"not": "a list"})
    state.save("heard", {"pods": {"wall_s": "x"}, "node": 3, "x": {"wall_s": 1, "boot_s": 1, "boot_id": "b"}})
    memory = KubeCheckpoint(state, FakeClock())
    assert (memory.pods(), list(memory.heard())) == ((), ["x"])


def test_changes_are_pending_until_saved_and_when_fresh_times_are_due(tmp_path: Path) -> None:
    clock, pods, heard = FakeClock(), some("a"), {"pods": 0.0}
    memory = KubeCheckpoint(StateFolder(tmp_path), clock)
    assert memory.has_changes(pods, heard)
    memory.save(pods, heard)
    assert not memory.has_changes(pods, heard)
    assert memory.has_changes(some("b"), heard)
    assert memory.has_changes(pods, {**heard, "node": 0.0})
    clock.advance(FRESH_TIMES_INTERVAL_S)
    assert memory.has_changes(pods, heard)


def test_versions_are_known_only_at_the_first_start_and_after_a_clean_shutdown(tmp_path: Path) -> None:
    memory, sources = KubeCheckpoint(StateFolder(tmp_path), FakeClock()), ("pods", "node")
    assert memory.versions(sources) == {"pods": "0", "node": "0"}
    memory.save(some("a"), {}, at_end=True)
    assert memory.versions(sources) == {"pods": "", "node": ""}, "as an earlier release leaves the folder"
    memory.save_versions({"pods": "17", "node": "no number"})
    assert memory.versions(sources) == {"pods": "17", "node": ""}
    memory.save(some("a"), {})
    assert memory.versions(sources) == {"pods": "", "node": ""}
