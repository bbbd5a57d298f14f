"""`./dev bench compare`, `show` and `diff`: run the enforcers, and display or compare saved results."""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.compare import agent, edge, stepper
from bench.compare.chart import draw
from bench.compare.judge import compare
from bench.compare.page import changes, incompatibilities, markdown, table
from bench.compare.results import Result, as_text, read
from bench.compare.runner import CASES, LEVELS, Job, run
from bench.compare.script import Times
from bench.compare.static import NaiveTree, Nothing, PodLimits, StaticTree, UplinkTree
from bench.compare.surface import Enforcer, load
from bench.harness.options import congestions, print_error, print_result, say
from bench.harness.outputs import Output, require_writable, save
from netqos.cli.demo.stage import require_tools
from netqos.errors import NetqosError, Rejected, Unsupported
from netqos.rig.namespaces import reexec_in_user_namespace
from testbed import features

BUILT_IN: Mapping[str, type[Enforcer]] = {
    enforcer.name: enforcer
    for enforcer in (
        *(Nothing, StaticTree, UplinkTree, NaiveTree, PodLimits),
        *(stepper.Adapter, agent.Adapter, agent.EbpfAdapter),
    )
}


def main(argv: Sequence[str]) -> int:
    """Run the comparison. Return 1 if a run failed and 2 for a usage error."""
    arguments = _parser().parse_args(argv)
    try:
        job = _job(arguments)
        require_tools()
        reexec_in_user_namespace()
    except NetqosError as problem:
        print_error(f"bench: {problem}")
        return 2 if isinstance(problem, Rejected) else 1
    result, failed = run(job)
    print_result(table(result))
    is_saved = save([(arguments.json, lambda: as_text(result)), *_pages(result, arguments)])
    if failed:
        print_error(f"bench: failed: {', '.join(failed)}")
    return 0 if is_saved and not failed else 1


def show(argv: Sequence[str]) -> int:
    """Display a result file. Return 2 if it is invalid."""
    parser = argparse.ArgumentParser(
        prog="./dev bench show", description="Show a saved result as a table and chart."
    )
    parser.add_argument("file", type=Path)
    _add_outputs(parser)
    arguments = parser.parse_args(argv)
    try:
        require_writable((arguments.svg, arguments.markdown))
        result = read(arguments.file)
    except Rejected as problem:
        print_error(f"bench: {problem}")
        return 2
    print_result(table(result))
    return 0 if save(_pages(result, arguments)) else 1


def _pages(result: Result, arguments: argparse.Namespace) -> list[Output]:
    return [
        (arguments.svg, lambda: draw(result)),
        (arguments.markdown, lambda: markdown(result, "./dev bench compare")),
    ]


def diff(argv: Sequence[str]) -> int:
    """Compare two result files. Return 2 if either is invalid."""
    parser = argparse.ArgumentParser(
        prog="./dev bench diff", description="Show the changes between two results."
    )
    parser.add_argument("before", type=Path)
    parser.add_argument("after", type=Path)
    parser.add_argument("--all", action="store_true", help="show every row, including unchanged ones")
    arguments = parser.parse_args(argv)
    try:
        before = read(arguments.before)
        after = read(arguments.after)
    except Rejected as problem:
        print_error(f"bench: {problem}")
        return 2
    for line in incompatibilities(before, after):
        print_result(f"note: {line}")
    print_result(changes(list(compare(before, after)), everything=arguments.all))
    return 0


def _job(arguments: argparse.Namespace) -> Job:
    require_writable((arguments.json, arguments.svg, arguments.markdown))
    added = [load(path) for path in arguments.adapter]
    known = dict(BUILT_IN)
    for adapter in added:
        if adapter.name in known:
            raise Rejected(
                f"the name {adapter.name!r} is taken", subject="adapter", hint=f"taken: {', '.join(known)}"
            )
        known[adapter.name] = adapter
    # Loading BPF programs needs real root, which a user namespace does not give.
    names = arguments.enforcer or [
        name for name in known if name != "ebpf" or features.find("bpf").is_present
    ]
    unknown = [name for name in names if name not in known]
    if unknown:
        raise Rejected(
            f"unknown: {', '.join(unknown)}", subject="enforcer", hint=f"known: {', '.join(known)}"
        )
    chosen = [*names, *(adapter.name for adapter in added if adapter.name not in names)]
    return Job(
        enforcers={name: known[name] for name in chosen},
        runs=arguments.runs,
        times=Times().scaled(arguments.scale),
        congestion=arguments.congestion,
        cases=_cases(arguments.case),
    )


def _cases(named: Sequence[str]) -> tuple[str, ...]:
    """Return the named cases, or else all that can run here. Raises `Unsupported` if a named one cannot."""
    chosen_cases = []
    for case in CASES:
        if named and case not in named:
            continue
        if case == LEVELS or (lack := edge.lack(case)) is None:
            chosen_cases.append(case)
        elif named:
            raise Unsupported(lack, subject=f"case {case}", hint="choose another case")
        else:
            say(f"compare: skipping the case {case}: {lack}")
    return tuple(chosen_cases)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="./dev bench compare",
        description="Compare enforcers with the same traffic on the same rig. Takes about 25 minutes.",
    )
    parser.add_argument(
        "--enforcer",
        action="append",
        default=[],
        metavar="NAME",
        help=f"run only this enforcer (repeatable); one of {', '.join(BUILT_IN)}",
    )
    parser.add_argument(
        "--case", action="append", default=[], choices=CASES, help="run only this case (repeatable)"
    )
    parser.add_argument(
        "--adapter",
        action="append",
        default=[],
        type=Path,
        metavar="FILE",
        help="add the enforcer in a Python file",
    )
    parser.add_argument("--runs", type=_count, default=5, metavar="N", help="runs per enforcer (default: 5)")
    parser.add_argument(
        "--scale", type=_scale, default=1.0, metavar="X", help="multiply all durations by X (default: 1)"
    )
    parser.add_argument(
        "--congestion", choices=congestions(), default="cubic", help="congestion control of the bulk flows"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the figures of every run")
    _add_outputs(parser)
    return parser


def _add_outputs(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--svg", type=Path, metavar="FILE", help="write the chart")
    parser.add_argument("--markdown", type=Path, metavar="FILE", help="write the table as Markdown")


def _count(text: str) -> int:
    number = int(text) if text.isdecimal() else 0
    if number < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return number


def _scale(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = 0.0
    if not 0.05 <= value <= 100:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 0.05 to 100")
    return value
