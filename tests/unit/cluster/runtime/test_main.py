"""Flags, startup errors, and the supervision of tasks."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys

import pytest

from netqos.cluster.runtime import tasks
from netqos.cluster.runtime.flags import parse_flags
from netqos.cluster.runtime.main import main
from netqos.cluster.state.metrics import Metrics
from netqos.cluster.state.options import Address, Options


def test_flags_become_options():
    assert parse_flags([]) == Options()
    flags = "--listen=[::1]:1 --metrics-listen=off --expander-listen=:2 --spread-from=1G --namespace=own"
    options = parse_flags([*flags.split(), "--exempt-namespaces=a, b", "--trusted-controllers=argo:*"])
    assert (options.listen, options.metrics_listen, options.expander_listen) == (
        Address("::1", 1),
        None,
        Address("", 2),
    )
    assert (options.spread_from_bps, options.exempt_namespaces) == (10**9, {"a", "b", "own"})
    assert [options.is_trusted(user) for user in ("argo:x", "system:kube-controller-manager")] == [
        True,
        False,
    ]


@pytest.mark.parametrize(
    "flag",
    [
        "--listen=9443",
        "--listen=:70000",
        "--listen=off",
        "--webhook-url=http://host",
        "--webhook-url=https://host:port",
        "--spread-from=fast",
        "--max-evictions=-1",
        "--mode=audit",
        "--exempt-namespaces=Kube_System",
        "--lease-duration=15",
        "--hub-kubeconfig=hub",
    ],
)
def test_an_invalid_flag_is_named(flag, capsys):
    with pytest.raises(SystemExit, match="2"):
        parse_flags([flag])
    assert flag.partition("=")[0] in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize("value", ["0", "none"])
def test_an_invalid_spread_from_names_off(value, capsys):
    with pytest.raises(SystemExit, match="2"):
        parse_flags([f"--spread-from={value}"])
    assert capsys.readouterr().err.endswith("write off\n")


def test_an_invalid_configuration_is_reported_with_its_line(tmp_path, capsys):
    (tmp_path / "netqos.yaml").write_text("classes: {LS: l9}\n")
    assert main([f"--config={tmp_path / 'netqos.yaml'}"]) == 2
    assert "netqos.yaml:1:" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("setup", "code", "expected"),
    [
        ("sys.modules['aiohttp'] = None", 1, "pip install 'netqos[cluster]'"),
        ("pass", 2, "there is no such file"),
    ],
)
def test_a_missing_extra_or_kubeconfig_gives_one_line(setup, code, expected, tmp_path):
    script = f"import sys; {setup}; from netqos.cluster.runtime.main import main; sys.exit(main())"
    command = [sys.executable, "-c", script, f"--kubeconfig={tmp_path / 'missing'}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, len(done.stderr.splitlines())) == (code, 1), done.stderr
    assert expected in done.stderr


@pytest.mark.parametrize("command", [[], ["uninstall"]])
def test_the_kubeconfig_is_found_as_by_kubectl(command, tmp_path):
    (tmp_path / ".kube").mkdir()
    (tmp_path / ".kube/config").touch()
    cases = {
        "flag": ([f"--kubeconfig={tmp_path / 'flag'}"], tmp_path / "variable"),
        "variable": ([], tmp_path / "variable"),
        ".kube/config": ([], ""),
    }
    for chosen, (flags, variable) in cases.items():
        environment = {**os.environ, "HOME": str(tmp_path), "KUBECONFIG": str(variable)}
        arguments = [sys.executable, "-m", "netqos.cluster", *command, *flags]
        done = subprocess.run(arguments, env=environment, capture_output=True, text=True, check=False)
        assert (done.returncode, f"credentials in {tmp_path / chosen}:" in done.stderr) == (2, True), (
            done.stderr
        )


async def test_a_crashing_task_is_restarted_and_cancellation_ends_all(monkeypatch):
    monkeypatch.setattr(tasks, "FIRST_DELAY_S", 0)
    metrics, recovered, log = Metrics(), asyncio.Event(), []
    problems = [KeyError("bug"), asyncio.CancelledError(), ExceptionGroup("bugs", [ValueError()])]

    async def crashing():
        if problems:
            raise problems.pop()
        recovered.set()

    async def steady():
        log.append("started")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            log.append("cleaned up")

    running = asyncio.create_task(tasks.supervise({"crashing": crashing, "steady": steady}, metrics))
    await recovered.wait()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert log == ["started", "cleaned up"]
    assert (
        metrics.registry.get_sample_value("netqos_controller_loop_failures_total", {"loop": "crashing"}) == 3
    )


@pytest.mark.parametrize("command", [[], ["manifests"], ["uninstall"]])
def test_help_has_an_example_and_fits_eighty_columns(command, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    with pytest.raises(SystemExit):
        main([*command, "--help"])
    lines = capsys.readouterr().out.splitlines()
    assert lines[-1].startswith(" ".join(["example: netqos-controller", *command]))
    assert max(map(len, lines)) <= 80
