"""Each doctor check against a fake host directory, and the whole command against this host."""

from __future__ import annotations

import gzip
import io
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from netqos import __version__
from netqos.backend import Capabilities
from netqos.cli.client import StatusClient
from netqos.cli.ctl import main
from netqos.cli.doctor import command, daemon, host, network
from netqos.cli.doctor.check import Check, Host, Verdict, from_findings, ok, warn
from netqos.cli.local import NoSuchFile
from netqos.cli.output.screen import Screen
from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.network.links import LinkReport
from netqos.host.state import StateFolder
from netqos.model.health import error, info, warning
from netqos.model.ids import IfName
from netqos.model.inputs import UplinkFacts
from netqos.model.levels import Direction, PerDirection
from netqos.runtime.inputs.checkpoint import save_config_path
from netqos.settings.values import Settings
from netqos.testing.fakes import FakeBackend
from tests.unit.cli.daemon import answering, running
from tests.unit.cli.responses import json_answer, sends
from tests.unit.status.sample import EMPTY, SampleAgent

Files = dict[str, str]


@pytest.fixture
def make_host(tmp_path: Path) -> Callable[[Files], Host]:
    def make(files: Files) -> Host:
        for name, text in files.items():
            path = tmp_path / name.lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
        return Host(root=tmp_path)

    return make


def verdicts(checks: list[Check]) -> list[str]:
    return [check.verdict.value for check in checks]


def status_file(capabilities: int) -> Files:
    return {"/proc/self/status": f"Name:\tx\nCapEff:\t{capabilities:016x}\nSeccomp:\t0\n"}


@pytest.mark.parametrize(
    ("files", "verdict", "part"),
    [
        (status_file(0), "fail", "CAP_NET_ADMIN is missing"),
        (status_file(1 << 12), "ok", "not CAP_SYS_ADMIN"),
        (status_file(1 << 12 | 1 << 21), "ok", "and CAP_SYS_ADMIN"),
        ({}, "unknown", "does not list"),
    ],
)
def test_rights(make_host: Callable[[Files], Host], files: Files, verdict: str, part: str) -> None:
    (check,) = host.rights(make_host(files))
    assert (check.verdict.value, part in check.text) == (verdict, True)


def test_the_ebpf_backend_has_its_own_rights_and_kernel_options(make_host):
    (check,) = host.rights(make_host(status_file(1 << 12 | 1 << 39)), uses_ebpf=True)
    assert (check.verdict.value, "CAP_PERFMON" in check.text, "CAP_BPF" in check.text) == (
        "fail",
        True,
        False,
    )
    for mask in (1 << 38 | 1 << 39, 1 << 21):
        assert verdicts(host.rights(make_host(status_file(1 << 12 | mask)), uses_ebpf=True)) == ["ok"]
    config = "CONFIG_BPF_SYSCALL=y\nCONFIG_NET_CLS_BPF=m\nCONFIG_NET_SCH_INGRESS=m\n"
    files = {"/proc/sys/kernel/osrelease": "6.1", "/boot/config-6.1": config}
    (missing,) = host.kernel_options(make_host(files), uses_ebpf=True)
    assert "sch_fq" in missing.text


@pytest.mark.parametrize(
    ("files", "has_hint"),
    [
        ({}, True),
        ({"/proc/sys/user/max_user_namespaces": "0"}, True),
        ({"/proc/sys/user/max_user_namespaces": "1000"}, False),
        (
            {"/proc/sys/user/max_user_namespaces": "9", "/proc/sys/kernel/unprivileged_userns_clone": "0"},
            True,
        ),
        (
            {
                "/proc/sys/user/max_user_namespaces": "9",
                "/proc/sys/kernel/apparmor_restrict_unprivileged_userns": "1\n",
            },
            True,
        ),
    ],
)
def test_user_namespaces(make_host: Callable[[Files], Host], files: Files, has_hint: bool) -> None:
    (check,) = host.user_namespaces(make_host(files))
    assert (check.verdict.value, bool(check.hint)) == ("ok", has_hint)


def test_kernel_options_from_the_running_kernel_or_from_boot(make_host: Callable[[Files], Host]) -> None:
    everything = "".join(f"CONFIG_{option}=y\n" for _, option, _ in host.OPTIONS)
    release = {"/proc/sys/kernel/osrelease": "6.1.0-x\n"}
    assert verdicts(host.kernel_options(make_host(release))) == ["unknown"]
    fake_host = make_host(
        {"/boot/config-6.1.0-x": everything.replace("CONFIG_IFB=y", "# CONFIG_IFB is not set")}
    )
    (missing,) = host.kernel_options(fake_host)
    assert (missing.verdict, missing.text) == (
        Verdict.WARN,
        "ifb is missing; it is the module that shapes ingress",
    )
    (fake_host.root / "proc/config.gz").write_bytes(gzip.compress(everything.encode()))
    assert verdicts(host.kernel_options(fake_host)) == ["ok"]
    (fake_host.root / "proc/config.gz").write_bytes(b"no gzip")
    assert verdicts(host.kernel_options(fake_host)) == ["warn"]


def test_unmounted_cgroups_give_a_warning(make_host: Callable[[Files], Host], tmp_path: Path) -> None:
    assert verdicts(host.cgroups(make_host({}), tmp_path / "cgroup")) == ["warn"]


# ------------------------------------------------------------------ the network


def uplink(**changes: Any) -> UplinkFacts:
    return UplinkFacts(**{"name": IfName("eth0"), "index": 2, "speed_bps": 10_000_000_000, **changes})


@pytest.mark.parametrize(
    ("facts", "settings", "verdict", "part"),
    [
        (uplink(), Settings(), "ok", "eth0 is up, 10 Gbit/s"),
        (uplink(present=False), Settings(), "fail", "does not exist"),
        (uplink(is_up=False), Settings(), "fail", "is down"),
        (uplink(speed_bps=None), Settings(), "warn", "speed is unknown"),
        (
            uplink(speed_bps=None),
            Settings(bandwidth=PerDirection(tx=2_000_000_000, rx=None)),
            "ok",
            "total 2 Gbit/s by configuration",
        ),
    ],
)
def test_an_uplink(facts: UplinkFacts, settings: Settings, verdict: str, part: str) -> None:
    check = network._check_uplink(facts, settings)
    assert (check.verdict.value, part in check.text) == (verdict, True)


def test_an_unknown_speed_is_no_warning_if_the_daemon_has_a_total():
    check = network._check_uplink(uplink(speed_bps=None), Settings(), 58_000_000)
    assert (check.verdict.value, "total 58 Mbit/s" in check.text) == ("ok", True)


@pytest.mark.parametrize(("passed", "verdict"), [({}, "ok"), ({"up0": 0}, "ok"), ({"up0": 3}, "warn")])
def test_direct_packets(passed: dict[str, int], verdict: str) -> None:
    assert verdicts([network._direct_packets(passed)]) == [verdict]


@pytest.mark.parametrize(
    ("name", "text", "part"),
    [
        ("/etc/hosts", "", "no terway-qos"),
        (f"{network.TERWAY}/pod.json", "{}", "terway-qos has a folder"),
        (f"{network.TERWAY}/per_cgroup_bps_limit", "", "conflicts with"),
        ("/etc/cni/net.d/10-x.conflist", '{"plugins": [{"type": "bandwidth"}]}', "bandwidth plugin"),
        ("/etc/cni/net.d/10-x.conflist", '{"plugins": []}', "no terway-qos"),
    ],
)
def test_other_agents(make_host: Callable[[Files], Host], name: str, text: str, part: str) -> None:
    (check,) = network.others(make_host({name: text}))
    assert part in check.text


# ------------------------------------------------------------------ configuration, daemon, backends


def test_valid_and_invalid_configurations(tmp_path: Path) -> None:
    path = tmp_path / "netqos.yaml"
    path.write_text("node: {name: x}\n", encoding="utf-8")
    checks, settings = daemon.configuration(str(path))
    assert (verdicts(checks), settings.node_name) == (["ok"], "x")
    path.write_text("nod: 1\nloop: {interval: soon}\n", encoding="utf-8")
    checks, settings = daemon.configuration(str(path))
    assert verdicts(checks) == ["fail", "fail", "fail"]
    assert settings == Settings()
    assert "netqos.yaml:1:1" in checks[0].text


def test_an_invalid_configuration_falls_back_to_the_last_good_one(tmp_path, monkeypatch):
    path, state = tmp_path / "netqos.yaml", StateFolder(tmp_path / "state")
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path / "state"))
    AgentCheckpoints(state).configuration.save(((str(path), "backends: [ebpf]\n"),))
    save_config_path(state, path)
    path.write_text("backends: [tc, ebpf]\n", encoding="utf-8")
    checks, settings = daemon.configuration(str(path))
    assert (verdicts(checks), settings.backends) == (["fail", "fail"], ("ebpf",))
    assert "last good" in checks[-1].text


def test_only_the_default_configuration_may_be_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    default = tmp_path / "netqos.yaml"
    monkeypatch.setattr("netqos.cli.local.CONFIG", str(default))
    (check,), settings = daemon.configuration(None)
    assert (check.verdict, check.text) == (Verdict.WARN, f"{default} does not exist; using the defaults")
    assert settings == Settings()
    with pytest.raises(NoSuchFile):
        daemon.configuration(str(default))
    default.symlink_to("nowhere")
    assert verdicts(daemon.configuration(None)[0]) == ["fail", "fail"]


@pytest.mark.parametrize("words", [["doctor"], ["cleanup", "--dry-run"], ["doctor", "--json"]])
def test_a_missing_named_configuration_exits_5_without_other_output(
    words: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("netqos.cli.commands.cleanup._need_rights", lambda: None)
    path = tmp_path / "none.yaml"
    assert main([*words, "--config", str(path)]) == 5
    captured = capsys.readouterr()
    assert (captured.out, captured.err.splitlines()) == (
        *("",),
        [
            f"netqosctl: there is no configuration file {path}",
            "  correct --config, or leave it out for /etc/netqos/netqos.yaml",
        ],
    )


def test_daemon_states() -> None:
    with running() as path:
        assert verdicts(daemon.daemon(StatusClient(str(path)))) == ["ok", "fail"]
    with running(SampleAgent(EMPTY)) as path:
        assert verdicts(daemon.daemon(StatusClient(str(path)))) == ["ok", "warn"]
    assert verdicts(daemon.daemon(StatusClient(str(path)))) == ["warn"]
    with answering(sends(json_answer({"other": 1}))) as path:
        assert verdicts(daemon.daemon(StatusClient(str(path)))) == ["fail"]
    older = {"version": "0.0.9", "ready": True, "findings": []}
    with answering(sends(json_answer(older))) as path:
        assert [check.text for check in daemon.daemon(StatusClient(str(path)))][1:] == [
            f"netqosd is 0.0.9, but netqosctl is {__version__}"
        ]


def test_the_daemons_scheduling_policy_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    with running() as path:
        (normal,) = host.scheduling(str(path))
        assert (normal.verdict.value, "realtime" in normal.hint) == ("ok", True)
        monkeypatch.setattr(os, "sched_getscheduler", lambda _pid: os.SCHED_RR)
        assert [(check.verdict.value, check.hint) for check in host.scheduling(str(path))] == [("ok", "")]
    assert host.scheduling(str(path)) == []


class Probed(FakeBackend):
    """A fake backend with a preset probe result."""

    answer: Capabilities | Exception

    async def probe(self) -> Capabilities:
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer


LACKS = Capabilities(
    available=False, findings=(error("no-htb", "backend fake", "sch_htb is missing", hint="modprobe"),)
)
SHAPES = Capabilities(
    available=True,
    enforces=frozenset({Direction.TX}),
    lends=True,
    findings=(warning("w", "backend fake", "no u32"),),
)


@pytest.mark.parametrize(
    ("answer", "used", "wanted"),
    [
        (SHAPES, ("fake",), ["ok", "warn"]),
        (LACKS, ("fake",), ["fail", "fail"]),
        (LACKS, (), ["ok"]),
        (SHAPES, ("tc",), ["ok", "warn"]),
        (SHAPES, ("ebpf",), ["ok"]),
        (SHAPES, ("ebpf", "fake"), ["ok", "warn"]),
        (ZeroDivisionError("x"), ("fake",), ["fail"]),
        (ZeroDivisionError("x"), ("tc",), ["fail"]),
        (ZeroDivisionError("x"), ("ebpf",), ["warn"]),
    ],
)
def test_backend_probe_results(
    monkeypatch: pytest.MonkeyPatch,
    answer: Capabilities | Exception,
    used: tuple[str, ...],
    wanted: list[str],
) -> None:
    fake = Probed()
    fake.answer = answer
    monkeypatch.setattr(daemon, "all_backends", lambda _settings: ([fake], []))
    checks = daemon.backends(Settings(backends=used), LinkReport())
    assert [check.verdict.value for check in checks if check.name == "backend fake"] == wanted


def test_a_probe_that_runs_out_of_time_names_the_daemons_deadline(monkeypatch):
    fake = Probed()
    fake.answer = TimeoutError()
    monkeypatch.setattr(daemon, "all_backends", lambda _settings: ([fake], []))
    (check,) = daemon.backends(Settings(backends=("fake",)), LinkReport())
    assert (check.verdict.value, check.text) == ("fail", "no response within 60 s")


def test_findings_are_converted_to_checks() -> None:
    checks = from_findings("backend tc", [info("a", "backend tc", "m"), error("b", "eth0", "n", hint="h")])
    assert [(check.verdict.value, check.text, check.hint) for check in checks] == [
        ("ok", "m", ""),
        ("fail", "eth0: n", "h"),
    ]


# ------------------------------------------------------------------ the command


def test_no_check_crashes_on_this_host(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    config = tmp_path / "netqos.yaml"
    config.write_text("{}\n", encoding="ascii")
    words = ["--socket", str(tmp_path / "s"), "doctor", "--config", str(config)]
    code = main([*words, "--json"])
    answer = json.loads(capsys.readouterr().out)
    assert answer["ok"] is (code == 0)
    assert not [check for check in answer["checks"] if "crashed" in check["text"]]
    assert main(words) == code
    assert "versions" in capsys.readouterr().out


def test_a_long_check_wraps_with_a_hanging_indent() -> None:
    out = io.StringIO()
    checks = [
        warn("daemon", "it is " + "very " * 30 + "slow", "see " + "what " * 30 + "it does"),
        ok("rights", "all"),
    ]
    command.show(Screen(out=out, stderr=out), checks)
    *shown, last, _, _ = out.getvalue().splitlines()
    assert last == "ok      rights  all"
    assert max(map(len, shown)) <= 80
    assert {line[:16].strip() for line in shown[1:]} == {""}
    assert [line[16:20] for line in shown] == ["it i", "very", "very", "-> s", "   w", "   w"]


def test_a_crashing_check_is_reported_as_unknown() -> None:
    def crash() -> list[Check]:
        raise ZeroDivisionError("x")

    (check,) = command._run_check("thing", crash)
    assert (check.verdict, check.name) == (Verdict.UNKNOWN, "thing")
