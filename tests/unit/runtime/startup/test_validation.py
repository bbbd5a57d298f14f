from __future__ import annotations

import pytest

from netqos.parsing.issues import InvalidConfiguration
from netqos.runtime.startup.validation import parse_and_validate


@pytest.fixture(autouse=True)
def out_of_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)


def problems(text: str) -> list[str]:
    with pytest.raises(InvalidConfiguration) as caught:
        parse_and_validate((("netqos.yaml", text),))
    return [f"{problem.line}: {problem.path}: {problem.message}" for problem in caught.value.located]


def test_valid_backends_and_options_pass() -> None:
    text = "backends: [tc, terway]\nbackendOptions:\n  tc: {queue: {target: 30ms}}\n  terway: {folder: /srv/qos}\n"
    settings = parse_and_validate((("netqos.yaml", text),))
    assert settings.backends == ("tc", "terway")


def test_each_backend_error_is_reported_at_its_line() -> None:
    text = (
        "foo: 1\n"
        "backends: [tc, zap]\n"
        "backendOptions:\n"
        "  tc:\n"
        "    zip: 1\n"
        "    queue: {target: 5s}\n"
        "  terway: {folder: rel}\n"
        "  nix: {a: 1}\n"
    )
    reported = problems(text)
    assert [problem.split(": ")[0:2] for problem in reported] == [
        ["1", "foo"],
        ["2", "backends[1]"],
        ["5", "backendOptions.tc.zip"],
        ["6", "backendOptions.tc.queue.target"],
        ["7", "backendOptions.terway.folder"],
        ["8", "backendOptions.nix"],
    ]
    assert all("allowed" in problem or "installed" in problem or "unknown" in problem for problem in reported)


POLICY = """\
node: {bandwidth: {tx: 1G, rx: 1G}}
policy:
  levels:
    l0:
      rxMin: 990M
    l1:
      txMin: 700M
    l2:
      txMin: 400M
"""


def test_amounts_above_the_capacity_are_reported_at_their_lines() -> None:
    l0, *others = problems(f"{POLICY}      rxMax: 2G\n")
    assert l0.startswith("5: policy.levels.l0.rxMin: a guarantee of 990M")
    assert others == [
        (
            "9: policy.levels.l2.txMin: the guarantees of L1 and L2 add up to 1.1G of 1G, but every level needs 1%, "
            "so L2 cannot have 400M"
        ),
        "10: policy.levels.l2.rxMax: ceiling 2G is over the total; allowed: up to 1G",
    ]


@pytest.mark.parametrize(
    "levels",
    [
        "{l1: {txMin: 60%}, l2: {txMin: 50%}}",
        "{l1: {rxMin: 100%}}",
        "{l2: {txMin: 50%, txMax: 40%}}",
        "{l0: {txMin: 99%}}",
    ],
)
def test_each_error_is_reported_once(levels: str) -> None:
    assert len(problems(f"node: {{bandwidth: {{tx: 1G, rx: 1G}}}}\npolicy: {{levels: {levels}}}\n")) == 1
    assert len(problems(f"policy: {{levels: {levels}}}\n")) == 1


def test_file_capacity_is_only_a_fallback_in_a_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    text = "node: {bandwidth: {tx: 1G}}\npolicy: {levels: {l1: {txMax: 2G}}}\n"
    assert parse_and_validate([("f", text)]).bandwidth.tx == 10**9
    assert len(problems(f"{text}kubernetes: {{enable: false}}\n")) == 1


def test_nodeslo_format_errors_are_reported_at_their_own_keys() -> None:
    shape = "{networkQOSStrategy: {nodeBandwidthLimit: {hw: {tx: 1000, rx: 2000}, l2: {tx: 1500, rx: 1500}}}}"
    [reported] = problems(f"policy: {shape}\n")
    assert reported.startswith(
        "1: policy.networkQOSStrategy.nodeBandwidthLimit.l2.tx: ceiling 1.5G is over the total"
    )


def test_empty_backend_list_is_rejected() -> None:
    assert [problem.split(": ")[:2] for problem in problems("backends: []\n")] == [["1", "backends"]]
