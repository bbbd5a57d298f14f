"""`netqosd --check-config` reports every problem of the files at once."""

from __future__ import annotations

from pathlib import Path

import pytest

from netqos.runtime.startup import modes
from netqos.runtime.startup.modes import DONE, FAILED, REJECTED, check_config

BACKENDS = """\
foo: 1
backends: [tc, zap]
backendOptions:
  tc: {zap: 1, takeover: [foo, htb]}
  nix: {a: 1}
  terway: {folder: rel, x: 1}
"""


@pytest.fixture
def main(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    return tmp_path / "netqos.yaml"


def check(main: Path, text: str) -> tuple[int, list[str]]:
    main.write_text(text)
    code, reported = check_config(main)
    return code, reported.splitlines()


def places(lines: list[str]) -> list[str]:
    return [": ".join(line.split(": ")[:2]) for line in lines]


def test_valid_file_passes(main: Path) -> None:
    assert check(main, "backends: [tc]\n") == (DONE, [f"{main}: the configuration is valid"])


def test_invalid_uplink_name_is_rejected(main: Path) -> None:
    code, reported = check(main, "node:\n  uplinks: [eth0, lo]\n")
    assert (code, len(reported), places(reported)) == (
        REJECTED,
        1,
        ["netqos.yaml:2:19: node.uplinks[1].name"],
    )
    assert "loopback" in reported[0]


def test_backend_errors_are_reported_with_the_other_errors(main: Path) -> None:
    code, reported = check(main, BACKENDS)
    assert code == REJECTED
    assert places(reported) == [
        "netqos.yaml:1:1: foo",
        "netqos.yaml:2:16: backends[1]",
        "netqos.yaml:4:13: backendOptions.tc.zap",
        "netqos.yaml:4:27: backendOptions.tc.takeover[0]",
        "netqos.yaml:5:3: backendOptions.nix",
        "netqos.yaml:6:20: backendOptions.terway.folder",
        "netqos.yaml:6:28: backendOptions.terway.x",
    ]


@pytest.mark.parametrize("content", [None, "", "{{{", "a: 1\n"])
def test_unusable_kubeconfig_fails_a_valid_file(main: Path, content: str | None) -> None:
    kubeconfig = main.with_name("kubeconfig")
    if content is not None:
        kubeconfig.write_text(content, encoding="utf-8")
    code, reported = check(main, f"kubernetes: {{enable: true, kubeconfig: {kubeconfig}}}\n")
    assert (code, len(reported)) == (FAILED, 2)
    assert reported[1].startswith(f"error: kubernetes: no usable credentials in {kubeconfig}: ")
    code, reported = check(main, "kubernetes: {enable: true}\n")
    assert (code, reported[1].split(": ")[:2]) == (DONE, ["warning", "kubernetes"]), (
        "it may be meant for a pod"
    )
    assert check(main, f"kubernetes: {{enable: false, kubeconfig: {kubeconfig}}}\n")[0] == DONE


@pytest.mark.parametrize(
    ("levels", "place"),
    [
        ("{l1: {txMin: 700M}, l2: {txMin: 400M}}", "policy.levels.l2.txMin"),
        ("{l1: {txMax: 2G}}", "policy.levels.l1.txMax"),
        ("{l0: {txMin: 99%}}", "policy.levels.l0.txMin"),
        ("{l2: {rxMax: 0%}}", "policy.levels.l2.rxMax"),
    ],
)
def test_invalid_amounts_are_rejected(main: Path, levels: str, place: str) -> None:
    code, reported = check(main, f"node: {{bandwidth: {{tx: 1G, rx: 1G}}}}\npolicy: {{levels: {levels}}}\n")
    assert code == REJECTED
    [line] = reported
    assert line.startswith("netqos.yaml:2:")
    assert line.split(": ")[1] == place


def test_unreadable_file_does_not_hide_other_errors(main: Path) -> None:
    broken = main.parent / "conf.d" / "10-a.yaml"
    broken.mkdir(parents=True)
    (broken.parent / "20-b.yml").write_text("{}\n")
    code, reported = check(main, "foo: 1\nbackends: [zap]\n")
    assert code == REJECTED
    assert [line.partition(": ")[0] for line in reported] == [
        str(broken),
        "netqos.yaml:1:1",
        "netqos.yaml:2:12",
        "info",
    ]


def test_amounts_above_a_fallback_capacity_are_warnings(main: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(modes, "check_kube_credentials", lambda _settings, **_more: ())
    text = "node: {bandwidth: {tx: 1G}}\npolicy:\n  levels: {l1: {txMax: 2G}}\n  enable: true\n"
    code, (right, warning) = check(main, text)
    assert code == DONE
    assert right == f"{main}: the configuration is valid"
    assert warning.startswith(
        "warning: netqos.yaml line 3: policy.levels.l1.txMax: if node.bandwidth applies"
    )
