"""Run the demo with the real daemon and real traffic, and check that it cleans up."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from netqos.cli.demo import verdict
from netqos.cli.demo.driver import play
from netqos.cli.demo.policy import default_policy
from netqos.cli.demo.repeats import MAX_REPEATS
from netqos.cli.demo.scenario import build_scenario
from netqos.cli.demo.stage import build_stage
from netqos.model.levels import Direction, Level
from testbed.rates import STALLED
from tests.ordinary_user import drop_root

pytestmark = pytest.mark.kernel("veth", "htb", "nft")

DEMO = [sys.executable, "-m", "netqos.cli.ctl", "demo"]
SHORT = ["--seconds", "12.5", "--total", "100M"]
SVG = "{http://www.w3.org/2000/svg}"


def leftovers(pid: int) -> list[str]:
    """List the namespaces and folders of one process's rig. Other rigs may exist at the same time."""
    folders = [folder for folder in (Path("/run/netns"), Path(tempfile.gettempdir())) if folder.is_dir()]
    names = [path.name for folder in folders for path in folder.iterdir()]
    return [name for name in names if name.startswith("nq-") and f"-{pid}-" in name]


@pytest.fixture
def open_folder() -> Iterator[Path]:
    """Create a world-writable folder. Every pytest start resets the mode of the parent of `tmp_path`."""
    with tempfile.TemporaryDirectory(prefix="demo-") as folder:
        Path(folder).chmod(0o777)
        yield Path(folder)


@pytest.mark.serial
@pytest.mark.real_clock
def test_demo_meets_the_guarantees_for_an_unprivileged_user(open_folder: Path) -> None:
    picture = open_folder / "demo.svg"
    command = [*drop_root(), *DEMO, *SHORT, "--json", "--svg", str(picture)]
    demo = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd="/")
    answer, talk = demo.communicate(timeout=170)
    assert demo.returncode in {0, 1}, talk
    assert answer, talk
    result = json.loads(answer)
    assert result["kept"] is (demo.returncode == 0 and not result["unjudged"]), talk
    assert [phase["title"] for phase in result["phases"]][:3] == [
        "L2 alone fills the link",
        "L1 joins",
        "L0 joins",
    ]
    samples = [
        (phase["title"], direction, level, figures)
        for phase in result["phases"]
        for direction, side in phase["directions"].items()
        for level, figures in side["levels"].items()
    ]
    for direction in ("tx", "rx"):
        levels = [level for _, of, level, _ in samples if of == direction]
        assert levels == ["L2", "L1", "L2", "L0", "L1", "L2", "L1", "L2", "L1", "L2"]
    assert [result["directions"][direction]["total_bps"] for direction in ("tx", "rx")] == [
        100_000_000,
        75_000_000,
    ]
    # How much TCP borrows in 1.5 s varies, so a share needs less than the demo asks for.
    missed = [
        (*where, figures)
        for *where, figures in samples
        if figures["broken"] not in {None, verdict.STALLED}
        and not (
            figures["broken"] == verdict.UNDER_SHARE and figures["mean_bps"] > 0.8 * figures["share_bps"]
        )
    ]
    assert missed == []
    assert "netqosd" in talk
    assert len(list(ET.fromstring(picture.read_text(encoding="utf-8")).iter(f"{SVG}polyline"))) == 6
    assert leftovers(demo.pid) == []
    stalled = {title for title, _, _, figures in samples if figures["broken"] == verdict.STALLED}
    if 2 * len(stalled) > len(result["phases"]):
        pytest.skip(f"{STALLED} in every run of most phases")
    comparison = result["comparison"]
    assert comparison, talk
    assert comparison["without_netqos"]["request_ms"]["p50"] > comparison["queue_ms"] / 2
    assert comparison["with_netqos"]["request_ms"]["p50"] < comparison["queue_ms"] / 2
    assert 0.7 < comparison["with_netqos"]["job_bps"] / comparison["line_bps"] < 1


@pytest.mark.serial
@pytest.mark.real_clock
def test_a_phase_in_which_the_demo_is_paused_runs_again() -> None:
    """The last phase is paused, because its repeat also removes a limit and sets it again."""
    with subprocess.Popen(
        [*DEMO, *SHORT, "--json"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, process_group=0
    ) as demo:
        for line in demo.stderr:
            if line.startswith("L0 stops  "):
                break
        time.sleep(1.5)
        os.killpg(demo.pid, signal.SIGSTOP)
        time.sleep(2)
        os.killpg(demo.pid, signal.SIGCONT)
        answer, talk = demo.communicate()
    assert "repeating it (1 of" in talk
    phase = json.loads(answer)["phases"][-1]
    assert phase["repeats"] >= 1
    assert phase["directions"]["tx"]["levels"]["L2"]["broken"] in {None, verdict.STALLED}


WITH_A_WRONG_GUARANTEE = """
import sys
from netqos.cli.demo import command
policy = command.default_policy(100_000_000)
policy.sections["policy"]["levels"]["l2"]["txMin"] = "1%"
command.default_policy = lambda _total: policy
sys.exit(command.main(["--seconds", "12.5", "--json"]))
"""


@pytest.mark.serial
@pytest.mark.real_clock
def test_a_guarantee_that_the_daemon_does_not_keep_fails_the_demo() -> None:
    command = [sys.executable, "-c", WITH_A_WRONG_GUARANTEE]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    phase = json.loads(done.stdout)["phases"][1]
    reason = phase["directions"]["tx"]["levels"]["L2"]["broken"]
    if reason == verdict.STALLED:
        pytest.skip(f"{STALLED} in every run of the phase")
    assert done.returncode == 1, done.stderr
    assert "guarantee" in reason
    assert phase["repeats"] < MAX_REPEATS


def test_ctrl_c_cleans_up(tmp_path: Path) -> None:
    demo = subprocess.Popen([*DEMO, *SHORT], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    assert demo.stdout is not None
    assert demo.stderr is not None
    with demo.stdout, demo.stderr:
        for line in demo.stdout:
            if "L2 alone" in line:
                break
        demo.send_signal(signal.SIGINT)
        assert demo.wait(timeout=20) == 130
        assert "interrupted" in demo.stderr.read()
    assert leftovers(demo.pid) == []


SIGNALLED_IN_A_FORK = """
import os, signal, sys
from netqos.cli.ctl import main
pending = [int(os.environ["SIGNAL"])]
os.register_at_fork(after_in_parent=lambda: pending and signal.raise_signal(pending.pop()))
sys.exit(main())
"""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_during_a_fork_is_not_lost(number) -> None:
    """Python discards the exceptions of fork hooks. `logging` has such hooks, and each phase begins with forks."""
    command = [sys.executable, "-c", SIGNALLED_IN_A_FORK, "demo", *SHORT]
    environment = {**os.environ, "SIGNAL": str(number.value)}
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment) as demo:
        _, message = demo.communicate()
    assert (demo.returncode, message) == (130, "netqosctl demo: interrupted; everything was removed\n")
    assert leftovers(demo.pid) == []


def test_closed_stdout_is_not_an_error() -> None:
    demo = subprocess.Popen([*DEMO, *SHORT], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    assert demo.stdout is not None
    assert demo.stderr is not None
    demo.stdout.readline()
    demo.stdout.close()
    with demo.stderr:
        assert (demo.wait(timeout=30), demo.stderr.read()) == (0, "")
    assert leftovers(demo.pid) == []


INTERRUPTED_AT_EXEC = """
import os, signal, sys
from netqos.cli.ctl import main
from netqos.rig import namespaces
real = namespaces.run_tool
def run_tool(argv, **options):
    if argv[0] == "unshare":
        os.kill(os.getpid(), signal.SIGINT)
    return real(argv, **options)
namespaces.run_tool = run_tool
if namespaces._REEXECUTED not in os.environ:
    namespaces.can_make_namespaces = lambda: False
sys.exit(main(["demo"]))
"""


def test_ctrl_c_during_the_user_namespace_reexec_is_handled() -> None:
    environment = {name: value for name, value in os.environ.items() if name != "NETQOS_IN_USER_NAMESPACE"}
    command = [*drop_root(), sys.executable, "-c", INTERRUPTED_AT_EXEC]
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, timeout=40, cwd="/", env=environment
    )
    assert (done.returncode, done.stdout, done.stderr) == (130, "", "netqosctl: interrupted\n")


@pytest.mark.serial
@pytest.mark.real_clock
def test_a_phase_begins_once_its_limit_is_set(monkeypatch) -> None:
    policy = default_policy(50_000_000)
    scenario = build_scenario(seconds=12.5, sides={Direction.TX: policy.sides.tx})
    scenario = replace(scenario, phases=scenario.phases[-1:])
    with build_stage(policy.sections) as (rig, node):
        limit = node.limit

        def limit_late(*arguments):
            time.sleep(1.5)
            limit(*arguments)

        monkeypatch.setattr(node, "limit", limit_late)
        recording = play(scenario, rig, node, lambda _moment: None)
    (phase,) = verdict.judge(scenario, recording).phases
    assert phase.sides[Direction.TX].levels[Level.L2].broken in {"", verdict.STALLED}
