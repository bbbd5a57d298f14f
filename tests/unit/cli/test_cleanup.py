"""netqosctl cleanup with backends that work, fail, hang, never converge or cannot be loaded."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Callable
from importlib.metadata import entry_points
from pathlib import Path

import pytest

from netqos.backend import Backend
from netqos.backend.registry import GROUP
from netqos.cli.commands import cleanup
from netqos.cli.ctl import main
from netqos.cli.local import all_backends, load_settings_or_last_good
from netqos.errors import Fatal, Retryable
from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.state import StateFolder
from netqos.model.desired import DesiredState
from netqos.model.health import warning
from netqos.model.plan import ApplyResult, Failure, ObservedState, Operation, Plan, Verb
from netqos.runtime.inputs.checkpoint import save_config_path
from netqos.server.socket import UnixListener
from netqos.testing import states
from netqos.testing.fakes import FakeBackend
from tests.unit.cli.daemon import running

Cleanup = Callable[..., tuple[int, str, str]]


class Failing(FakeBackend):
    """Fails every operation."""

    async def apply(self, plan: Plan) -> ApplyResult:
        failures = tuple(
            Failure(operation=operation, code="EPERM", message="not permitted")
            for operation in plan.operations
        )
        return ApplyResult(failures=failures)


class Endless(FakeBackend):
    """Always plans one more deletion."""

    def plan(self, desired: DesiredState, observed: ObservedState) -> Plan:
        return Plan(backend=self.name, operations=(Operation(verb=Verb.DELETE, subject="one more class"),))

    async def apply(self, plan: Plan) -> ApplyResult:
        return ApplyResult(applied=1)


class Broken(FakeBackend):
    """Cannot read the kernel."""

    async def observe(self) -> ObservedState:
        raise Retryable("the kernel is busy", subject="netlink")


class Crashing(FakeBackend):
    """Raises an unexpected exception."""

    async def observe(self) -> ObservedState:
        raise ZeroDivisionError("its own fault")


def filled(backend: FakeBackend) -> FakeBackend:
    """Apply a sample node's state to the backend's kernel and return the backend."""
    plain = FakeBackend(backend.kernel, name=backend.name)

    async def fill() -> None:
        plan = plain.plan(states.node(), await plain.observe())
        assert (await plain.apply(plan)).ok

    asyncio.run(fill())
    return backend


@pytest.fixture
def run_cleanup(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> Cleanup:
    """Run the command over the given backends, with the configuration in `tmp_path`."""
    monkeypatch.setattr(cleanup, "_need_rights", lambda: None)
    config = tmp_path / "netqos.yaml"
    paths = {"socket": str(tmp_path / "s"), "state": str(tmp_path / "state")}
    config.write_text(json.dumps({"paths": paths}), encoding="utf-8")

    def run(backends: list[Backend], *words: str) -> tuple[int, str, str]:
        finding = warning("backend-ambiguous", "backend one", "is declared twice")
        monkeypatch.setattr(cleanup, "all_backends", lambda _settings: (backends, [finding]))
        code = main(["--socket", str(tmp_path / "other"), "cleanup", "--config", str(config), *words])
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return run


def test_everything_is_removed_and_a_second_run_finds_nothing(run_cleanup: Cleanup) -> None:
    backend = filled(FakeBackend(name="one"))
    code, out, err = run_cleanup([backend, FakeBackend(name="two")])
    assert code == 0
    assert out.splitlines()[0].startswith("one: ")
    assert out.splitlines()[-1] == "two: nothing to remove"
    assert "is declared twice" in err
    assert backend.is_closed
    assert run_cleanup([FakeBackend(backend.kernel, name="one")])[1] == "one: nothing to remove\n"


def test_a_dry_run_changes_nothing(run_cleanup: Cleanup) -> None:
    backend = filled(FakeBackend(name="one"))
    before = asyncio.run(backend.observe())
    code, out, _ = run_cleanup([backend], "--dry-run", "--json")
    answer = json.loads(out)
    assert (code, answer["dry_run"], answer["ok"]) == (0, True, True)
    assert {operation["verb"] for operation in answer["backends"][0]["operations"]} == {"delete"}
    assert asyncio.run(FakeBackend(backend.kernel).observe()) == before


def test_saved_state_is_deleted_and_foreign_files_stay(run_cleanup: Cleanup, tmp_path: Path) -> None:
    folder = tmp_path / "state"
    state, tc = StateFolder(folder), StateFolder(folder / "backends" / "tc")
    state.save("heard", {"a": 1})
    state.save("pods", [])
    state.set_aside("pods", "makes no sense")
    tc.save("root", {"handle": 1})
    (folder / "notes.json").write_text('{"owner": "another program"}', encoding="utf-8")
    (folder / "heard.txt").touch()
    _, out, _ = run_cleanup([], "--dry-run")
    assert (out.splitlines()[:2], len(list(folder.rglob("*.*")))) == (
        ["dry run: 3 changes", "state: 3 changes would be made"],
        5,
    )
    assert run_cleanup([])[0] == 0
    assert sorted(path.name for path in folder.rglob("*")) == ["heard.txt", "notes.json"]


def test_saved_state_stays_if_a_backend_fails(run_cleanup: Cleanup, tmp_path: Path) -> None:
    state = StateFolder(tmp_path / "state")
    state.save("heard", {"a": 1})
    assert run_cleanup([filled(Failing(name="bad"))])[0] == 1
    assert state.load("heard") == {"a": 1}


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (Failing, "changes failed"),
        (Endless, "failed: objects remain after 3 rounds"),
        (Broken, "failed: netlink: the kernel is busy"),
        (Crashing, "failed: ZeroDivisionError: its own fault"),
    ],
)
def test_a_failing_backend_is_reported_and_the_others_are_cleaned_up(
    run_cleanup: Cleanup, kind: type[FakeBackend], message: str
) -> None:
    other = filled(FakeBackend(name="other"))
    code, out, err = run_cleanup([filled(kind(name="bad")), other])
    assert (code, "Traceback" in err) == (1, False)
    assert message in out
    assert run_cleanup([FakeBackend(other.kernel, name="other")])[1] == "other: nothing to remove\n"


def test_a_hanging_backend_times_out(run_cleanup: Cleanup, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cleanup, "DEADLINE_S", 0.05)
    code, out, _ = run_cleanup([filled(FakeBackend(name="slow", delay_s=5))])
    assert (code, "timed out after 0.05 s" in out) == (1, True)


def test_cleanup_refuses_while_a_daemon_runs(run_cleanup: Cleanup, tmp_path: Path) -> None:
    backend = filled(FakeBackend(name="one"))
    before = asyncio.run(backend.observe())
    with running() as path:
        (tmp_path / "s").symlink_to(path)
        code, out, err = run_cleanup([backend])
        assert (code, out) == (1, "")
        assert "stop it first" in err
        assert run_cleanup([backend], "--dry-run")[0] == 1
    assert asyncio.run(backend.observe()) == before


def test_in_a_cluster_the_hint_names_helm(
    run_cleanup: Cleanup, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    with running() as path:
        (tmp_path / "s").symlink_to(path)
        _, _, err = run_cleanup([])
    assert "helm uninstall" in err
    assert "systemctl" not in err


@pytest.mark.parametrize("broken", ["backends: 7\n", None])
def test_an_invalid_configuration_falls_back_to_the_last_good_one(
    run_cleanup: Cleanup, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, broken: str | None
) -> None:
    config, state = tmp_path / "netqos.yaml", StateFolder(tmp_path / "state")
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path / "state"))
    AgentCheckpoints(state).configuration.save(((str(config), config.read_text(encoding="utf-8")),))
    save_config_path(state, config)
    config.unlink() if broken is None else config.write_text(broken, encoding="utf-8")
    backend = filled(FakeBackend(name="one"))
    code, out, err = run_cleanup([backend])
    assert (code, "one: " in out) == (0, True)
    assert (
        "backends" in err or "there is no configuration file" in err,
        "using the last good configuration" in err,
    ) == (
        True,
        True,
    )


def test_a_newer_releases_key_in_the_file_and_the_saved_configuration_exits_5(run_cleanup, tmp_path):
    config, state = tmp_path / "netqos.yaml", StateFolder(tmp_path / "state")
    text = f"paths: {{state: {tmp_path / 'state'}}}\nloop: {{futureKey: 1}}\n"
    config.write_text(text, encoding="utf-8")
    AgentCheckpoints(state).configuration.save(((str(config), text),))
    save_config_path(state, config)
    code, _, err = run_cleanup([])
    assert (code, "futureKey" in err) == (5, True)


@pytest.mark.parametrize(
    "refused",
    [
        "loop: {interval: 1ms}",
        "loop: {futureKey: 1}",
        "backends: [absent]",
        "backendOptions: {absent: {}, terway: {folder: relative}}",
        "workloads: [{name: a, match: {unit: a.service}}, {name: a, match: {unit: a.service}}]",
        "policy: {enable: true, levels: {l1: {txMin: 2G}}}\nnode: {bandwidth: {tx: 1G}}",
        "{",
        "not UTF-8: \xff",
    ],
)
def test_the_charts_hook_cleans_up_with_the_valid_paths_of_a_refused_configuration(
    refused, run_cleanup, tmp_path, monkeypatch
):
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d/values.yaml").write_text(refused, encoding="latin-1")
    state = StateFolder(tmp_path / "state")
    state.save("heard", {"a": 1})
    assert (run_cleanup([])[0], state.load("heard")) == (5, {"a": 1})
    monkeypatch.setenv("NETQOS_CLEANUP_IGNORE_INVALID", "true")
    code, _, err = run_cleanup([])
    assert (code, "values.yaml" in err, state.load("heard")) == (0, True, None)


def test_the_charts_hook_keeps_only_the_options_that_a_backend_accepts(tmp_path):
    config = tmp_path / "netqos.yaml"
    options = {"terway": {"folder": "/srv/terway"}, "tc": {"zap": 1}, "absent": {}}
    config.write_text(json.dumps({"backendOptions": options}), encoding="utf-8")
    settings, _ = load_settings_or_last_good(str(config), ignore_invalid=True)
    assert (settings.backend_options["terway"], all_backends(settings)[1]) == (options["terway"], [])


def test_a_socket_that_no_daemon_can_create_does_not_stop_the_cleanup(run_cleanup, tmp_path):
    (tmp_path / "s").mkdir()
    assert run_cleanup([filled(FakeBackend(name="one"))])[0] == 0


def test_no_daemon_can_start_during_cleanup(run_cleanup: Cleanup, tmp_path: Path) -> None:
    refused = []

    class Curious(FakeBackend):
        async def observe(self) -> ObservedState:
            with pytest.raises(Fatal) as caught:
                UnixListener(tmp_path / "s")
            refused.append(caught.value.message)
            return await super().observe()

    assert run_cleanup([Curious(name="one")])[0] == 0
    assert refused == ["another daemon is listening on this socket"]
    assert not (tmp_path / "s").exists()


def test_an_invalid_configuration_exits_5(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(cleanup, "_need_rights", lambda: None)
    (tmp_path / "c.yaml").write_text("nod: 1\nbackends: 7\n", encoding="utf-8")
    code = main(["cleanup", "--config", str(tmp_path / "c.yaml")])
    err = capsys.readouterr().err
    assert (code, err.count("c.yaml:1:1"), err.count("c.yaml:2:")) == (5, 1, 1)


@pytest.mark.parametrize("options", [[], ["--dry-run"]])
def test_a_backend_that_cannot_be_imported_fails_and_keeps_the_saved_state(
    options, capsys, monkeypatch, tmp_path
):
    monkeypatch.setattr(cleanup, "_need_rights", lambda: None)
    monkeypatch.setattr("netqos.cli.local.installed_names", lambda: ("tc",))
    monkeypatch.setitem(sys.modules, entry_points(group=GROUP)["tc"].module, None)
    paths = {name: str(tmp_path / name) for name in ("socket", "state", "net")}
    config = tmp_path / "netqos.yaml"
    config.write_text(json.dumps({"paths": paths}), encoding="utf-8")
    state = StateFolder(tmp_path / "state" / "backends" / "tc")
    state.save("root", {"handle": 1})
    argv = ["--socket", paths["socket"], "cleanup", "--config", str(config), *options]

    assert main(argv) == 1
    out, err = capsys.readouterr()
    assert "tc: failed: " in out
    assert "ModuleNotFoundError" in err

    assert main([*argv, "--json"]) == 1
    report = json.loads(capsys.readouterr().out)
    tc = report["backends"][0]
    assert (report["ok"], tc["backend"], tc["ok"]) == (False, "tc", False)
    assert "ModuleNotFoundError" in tc["problem"]
    assert state.load("root") == {"handle": 1}
