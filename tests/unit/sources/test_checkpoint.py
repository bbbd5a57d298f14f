from __future__ import annotations

from pathlib import Path

from netqos.host.state import StateFolder
from netqos.kube.pods import KubePod
from netqos.sources.checkpoint import FRESH_TIMES_INTERVAL_S, SAVE_S, KubeCheckpoint
from netqos.testing.clock import FakeClock
from tests.unit.kube.pod_objects import pod, read


def some(*uids: str) -> tuple[KubePod, ...]:
    return tuple(read(pod(uid=uid, name=f"name-{uid}")) for uid in uids)


def stamp(path: Path) -> tuple[int, int]:
    file_stat = path.stat()
    return file_stat.st_mtime_ns, file_stat.st_ino


def test_pods_survive_a_restart(tmp_path: Path) -> None:
    clock, pods = FakeClock(), some("a", "b")
    KubeCheckpoint(StateFolder(tmp_path), clock).save(pods, {})
    assert KubeCheckpoint(StateFolder(tmp_path), clock).pods() == pods
    assert KubeCheckpoint(StateFolder(tmp_path / "none"), clock).pods() == ()


def test_pod_writes_are_rate_limited_and_flushed_at_shutdown(tmp_path: Path) -> None:
    clock = FakeClock()
    checkpoints, path = KubeCheckpoint(StateFolder(tmp_path), clock), tmp_path / "pods.json"
    checkpoints.save(some("a"), {})
    first = stamp(path)
    for _ in range(4):
        clock.advance(SAVE_S / 5)
        checkpoints.save(some("a", "b"), {})
    assert stamp(path) == first
    clock.advance(SAVE_S / 5)
    checkpoints.save(some("a", "b"), {})
    assert checkpoints.pods() == some("a", "b")
    checkpoints.save(some("c"), {}, at_end=True)
    assert checkpoints.pods() == some("c")


def test_unchanged_pods_are_rewritten_only_if_the_file_is_lost(tmp_path: Path) -> None:
    clock, pods = FakeClock(), some("a")
    checkpoints, path = KubeCheckpoint(StateFolder(tmp_path), clock), tmp_path / "pods.json"
    checkpoints.save(pods, {})
    first = stamp(path)
    clock.advance(SAVE_S)
    checkpoints.save(tuple(pods), {})
    assert stamp(path) == first
    path.unlink()
    clock.advance(SAVE_S)
    checkpoints.save(pods, {})
    assert checkpoints.pods() == pods


def test_source_age_continues_across_a_restart(tmp_path: Path) -> None:
    clock = FakeClock()
    checkpoints = KubeCheckpoint(StateFolder(tmp_path), clock)
    checkpoints.save((), {"pods": clock.monotonic() - 5, "node": clock.monotonic()})
    clock.advance(20)
    later = KubeCheckpoint(StateFolder(tmp_path), clock).fresh_times()
    assert {name: clock.monotonic() - at_s for name, at_s in later.items()} == {"pods": 25.0, "node": 20.0}


def test_wall_clock_is_used_only_across_a_reboot(tmp_path: Path) -> None:
    clock = FakeClock()
    KubeCheckpoint(StateFolder(tmp_path), clock).save((), {"pods": clock.monotonic()})
    clock.set_wall(clock.wall() + 3600)
    clock.advance(10)
    assert KubeCheckpoint(StateFolder(tmp_path), clock).fresh_times() == {"pods": clock.monotonic() - 10}
    clock.reboot()
    aged_s = clock.monotonic() - KubeCheckpoint(StateFolder(tmp_path), clock).fresh_times()["pods"]
    assert aged_s >= 3610


def test_fresh_times_are_saved_every_minute_and_for_a_new_source(tmp_path: Path) -> None:
    clock = FakeClock()
    checkpoints = KubeCheckpoint(StateFolder(tmp_path), clock)
    began_s = clock.monotonic()
    checkpoints.save((), {"pods": began_s})
    clock.advance(FRESH_TIMES_INTERVAL_S / 2)
    checkpoints.save((), {"pods": clock.monotonic()})
    assert checkpoints.fresh_times() == {"pods": began_s}
    checkpoints.save((), {"node": clock.monotonic()})
    assert checkpoints.fresh_times() == {"pods": began_s, "node": clock.monotonic()}
    clock.advance(FRESH_TIMES_INTERVAL_S)
    checkpoints.save((), {"pods": clock.monotonic(), "node": clock.monotonic()})
    assert set(checkpoints.fresh_times().values()) == {clock.monotonic()}


def test_invalid_documents_are_ignored(tmp_path: Path) -> None:
    state = StateFolder(tmp_path)
    state.save("pods", {"not": "a list"})
    state.save("heard", {"pods": {"wall_s": "x"}, "node": 3, "x": {"wall_s": 1, "boot_s": 1, "boot_id": "b"}})
    checkpoints = KubeCheckpoint(state, FakeClock())
    assert (checkpoints.pods(), list(checkpoints.fresh_times())) == ((), ["x"])


def test_changes_are_pending_until_saved_and_when_fresh_times_are_due(tmp_path: Path) -> None:
    clock, pods, fresh_times = FakeClock(), some("a"), {"pods": 0.0}
    checkpoints = KubeCheckpoint(StateFolder(tmp_path), clock)
    assert checkpoints.has_changes(pods, fresh_times)
    checkpoints.save(pods, fresh_times)
    assert not checkpoints.has_changes(pods, fresh_times)
    assert checkpoints.has_changes(some("b"), fresh_times)
    assert checkpoints.has_changes(pods, {**fresh_times, "node": 0.0})
    clock.advance(FRESH_TIMES_INTERVAL_S)
    assert checkpoints.has_changes(pods, fresh_times)


def test_versions_are_known_only_at_the_first_start_and_after_a_clean_shutdown(tmp_path: Path) -> None:
    checkpoints, sources = KubeCheckpoint(StateFolder(tmp_path), FakeClock()), ("pods", "node")
    assert checkpoints.versions(sources) == {"pods": "0", "node": "0"}
    checkpoints.save(some("a"), {}, at_end=True)
    assert checkpoints.versions(sources) == {"pods": "", "node": ""}, (
        "as an earlier release leaves the folder"
    )
    checkpoints.save_versions({"pods": "17", "node": "no number"})
    assert checkpoints.versions(sources) == {"pods": "17", "node": ""}
    checkpoints.save(some("a"), {})
    assert checkpoints.versions(sources) == {"pods": "", "node": ""}
