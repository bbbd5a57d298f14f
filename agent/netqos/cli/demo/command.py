"""netqosctl demo: run netqosd and real traffic in network namespaces, and check every guarantee and limit."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from types import FrameType
from typing import TextIO

from netqos.cli import values
from netqos.cli.demo import report
from netqos.cli.demo.chart import draw
from netqos.cli.demo.comparison import Comparison, compare, comparison_json
from netqos.cli.demo.driver import play
from netqos.cli.demo.policy import DemoPolicy, default_policy, read_policy
from netqos.cli.demo.scenario import SHORTEST_S, Scenario, build_scenario
from netqos.cli.demo.show import Screen
from netqos.cli.demo.stage import build_stage, require_tools
from netqos.cli.demo.verdict import PhaseResult, Recording, as_json, judge
from netqos.cli.interrupts import deferring_interrupts
from netqos.cli.output.format import safe
from netqos.cli.output.help import HelpFormatter, epilog
from netqos.cli.output.screen import handle_broken_pipe
from netqos.cli.parser import EXAMPLES
from netqos.errors import NetqosError, Rejected
from netqos.model.levels import Direction
from netqos.model.quantities import parse_bandwidth, strip_bit_unit
from netqos.rig.namespaces import reexec_in_user_namespace
from netqos.sources.config_files import Unreadable, read_documents

PASSED = 0
FAILED = 1
USAGE = 2
INTERRUPTED = 130
DEFAULT_S = 25.0
LONGEST_S = 3600.0


def main(argv: Sequence[str]) -> int:
    """Run the demo; return 0 if no rate was missed, 1 after a miss or an error, 2 on misuse, 130 on Ctrl-C."""
    arguments = parser().parse_args(values.join_negative_values(argv))
    try:
        policy = _policy(arguments)
    except Rejected as problem:
        _print_error(problem)
        return USAGE
    try:
        require_tools(needs_iperf3=False)
        _enter_namespace()
        with _termination_as_interrupt():
            return _run_demo(arguments, policy)
    except KeyboardInterrupt:
        print("netqosctl demo: interrupted; everything was removed", file=sys.stderr)
        return INTERRUPTED
    except BrokenPipeError:
        return handle_broken_pipe()
    except NetqosError as problem:
        _print_error(problem)
        return FAILED
    except OSError as problem:
        _print_error(_from_os_error(problem))
        return FAILED


def parser() -> argparse.ArgumentParser:
    """Build the demo's argument parser."""
    result = argparse.ArgumentParser(
        prog="netqosctl demo",
        description="Demonstrate guarantees and limits with netqosd and real TCP traffic between network namespaces. "
        "Then time a service beside a batch job, without netqos and with it. "
        "Needs no cluster, and no root if user namespaces are allowed. Leaves nothing behind.",
        epilog=epilog(
            EXAMPLES["demo"],
            "0 no guarantee, share or limit was missed, 1 one was or the demo could not run, 2 usage error",
        ),
        formatter_class=HelpFormatter,
    )
    result.add_argument(
        "--seconds",
        type=_seconds,
        default=DEFAULT_S,
        metavar="S",
        help=f"duration of the five phases together, {SHORTEST_S:g} to {LONGEST_S:g} (default: %(default)g)",
    )
    result.add_argument(
        "--total",
        type=_bandwidth,
        metavar="BPS",
        help="the uplink's total for egress, e.g. 1G (default: 200M); ingress gets three quarters of it",
    )
    result.add_argument(
        "--policy", type=Path, metavar="FILE", help="take the levels from this configuration file of netqosd"
    )
    result.add_argument(
        "--backend",
        choices=("tc", "ebpf"),
        default="tc",
        help="the backend; ebpf needs root (default: %(default)s)",
    )
    result.add_argument("--json", action="store_true", help="print the result as JSON instead of a table")
    result.add_argument(
        "--svg", type=_writable, metavar="FILE", help="write a chart of the levels' rates over time"
    )
    return result


def _policy(arguments: argparse.Namespace) -> DemoPolicy:
    path: Path | None = arguments.policy
    if path is None:
        return default_policy(arguments.total)
    try:
        _, text = read_documents(path)[0]  # conf.d files are specific to a node and are ignored
    except Unreadable as problem:
        hint = "name a configuration file of netqosd with --policy"
        problems = tuple(
            f"{path if finding.subject == path.name else finding.subject}: {finding.message}"
            for finding in problem.findings
        )
        raise Rejected("cannot be read", subject=str(path), hint=hint, problems=problems) from None
    return read_policy(text, str(path), arguments.total)


def _run_demo(arguments: argparse.Namespace, policy: DemoPolicy) -> int:
    out = sys.stderr if arguments.json else sys.stdout
    recording, scenario = _record(arguments, policy, out)
    verdict = judge(scenario, recording)
    print(f"\n{report.conclusion(verdict)}", file=out, flush=True)
    if arguments.svg is not None:
        arguments.svg.write_text(draw(verdict, recording), encoding="utf-8")
    comparison = _compare(arguments.backend, out)
    if arguments.json:
        document = as_json(verdict)
        document["comparison"] = comparison_json(comparison) if comparison else None
        print(json.dumps(document, indent=2), flush=True)
    if verdict.misses:
        print("\nThe demo failed; see the phases above.", file=out, flush=True)
        return FAILED
    return PASSED


def _record(arguments: argparse.Namespace, policy: DemoPolicy, out: TextIO) -> tuple[Recording, Scenario]:
    """Run the scenario in the directions that this host can shape, and report any that it cannot."""
    with build_stage(policy.sections, arguments.backend) as (rig, node):
        modes = node.modes
        reasons = node.not_enforced
        missing = reasons.keys() - modes.keys()
        sides = {direction: policy.sides[direction] for direction in Direction if direction not in missing}
        scenario = replace(build_scenario(seconds=arguments.seconds, sides=sides), modes=modes)
        screen = Screen(out, scenario, colors="NO_COLOR" not in os.environ)
        screen.note(report.opening(scenario))
        for direction, reason in reasons.items():
            left_out = "Not shown:" if direction in missing else "Not judged: the guarantees of"
            screen.note(f"{left_out} {direction.pod_word} ({safe(reason)})")
        screen.note(f"\n{report.phase_heading(scenario)}")

        def note_result(result: PhaseResult) -> None:
            screen.note(report.phase_line(scenario, result))

        try:
            return play(scenario, rig, node, screen.update, report=note_result), scenario
        finally:
            screen.close()


def _compare(backend: str, out: TextIO) -> Comparison | None:
    """Measure and print the comparison. If that fails, print the reason and return None: the verdict stands."""
    print(report.COMPARISON_OPENING, end="\n\n", file=out, flush=True)
    try:
        comparison = compare(backend)
    except (NetqosError, OSError, subprocess.TimeoutExpired) as problem:
        print(report.wrapped(f"Not measured: {safe(str(problem))}"), file=out, flush=True)
        return None
    print(report.comparison_table(comparison), file=out, flush=True)
    return comparison


def _enter_namespace() -> None:
    """Re-execute in a user namespace if needed. SIGINT is blocked across the exec and delivered afterwards."""
    with deferring_interrupts():
        reexec_in_user_namespace()


@contextlib.contextmanager
def _termination_as_interrupt() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP like Ctrl-C, so that the namespaces are removed."""

    def interrupt(_number: int, _frame: FrameType | None) -> None:
        raise KeyboardInterrupt

    before = {number: signal.signal(number, interrupt) for number in (signal.SIGTERM, signal.SIGHUP)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _from_os_error(problem: OSError) -> NetqosError:
    """Convert an OSError from writing the output or building the rig into an error with a hint."""
    reason = problem.strerror or str(problem)
    if problem.filename is None:
        return NetqosError(
            f"cannot continue: {reason}", hint="check for free space at the output's destination"
        )
    return NetqosError(
        reason, subject=str(problem.filename), hint="choose another path, or check its permissions"
    )


def _print_error(problem: NetqosError) -> None:
    details = problem.problems if isinstance(problem, Rejected) else ()
    where = f"{problem.subject}: " if problem.subject else ""
    for line in details or (f"{where}{problem.message}",):
        print(f"netqosctl demo: {safe(line)}", file=sys.stderr)
    if problem.hint:
        print(f"  {safe(problem.hint)}", file=sys.stderr)


def _seconds(text: str) -> float:
    seconds = values.seconds(text)
    if not SHORTEST_S <= seconds <= LONGEST_S:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a number of seconds from {SHORTEST_S:g} to {LONGEST_S:g}"
        )
    return seconds


def _bandwidth(text: str) -> int:
    try:
        return parse_bandwidth(strip_bit_unit(text))
    except Rejected as problem:
        raise argparse.ArgumentTypeError(str(problem)) from None


def _writable(text: str) -> Path:
    """Accept a writable path, so that a bad one fails before the traffic runs."""
    path = Path(text)
    try:
        target = path if path.exists() else path.parent
        is_writable = not path.is_dir() and target.exists() and os.access(target, os.W_OK)
    except OSError:  # a directory without search permission
        is_writable = False
    if not is_writable:
        raise argparse.ArgumentTypeError(f"{text!r} cannot be written")
    return path
