"""`python -m bench [NAME...] [--json FILE] [--runs N]`: run the benchmarks.

Without a name, it runs `compare` (bench/compare). Timing is unreliable on shared machines, so a missed target
is shown but does not change the exit status. The status is 1 if a benchmark could not run.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import netqos
from bench.accuracy.delay import delay
from bench.accuracy.dry_run import dry_run
from bench.accuracy.measure import measure
from bench.accuracy.predictions import predictions
from bench.agent_cost.lateness import lateness
from bench.agent_cost.link_storm import link_storm
from bench.agent_cost.loop_cost.states import loop_cost
from bench.agent_cost.many import many
from bench.agent_cost.node_lists import node_lists
from bench.agent_cost.queries import queries
from bench.agent_cost.status_cost import status_cost
from bench.agent_cost.streams import streams
from bench.cluster.expander import cluster_expander
from bench.cluster.placement import cluster_placement, cluster_writes
from bench.cluster.quota import cluster_quota, cluster_refusals
from bench.cluster.reviews import cluster_reviews
from bench.cluster.scale import cluster_scale
from bench.compare import command as comparison
from bench.downloads.cases import downloads, own_messages
from bench.guarantees import bottleneck_picture
from bench.guarantees.bbr import bbr
from bench.guarantees.bottleneck import bottleneck
from bench.guarantees.burst import burst
from bench.guarantees.duplex import duplex
from bench.guarantees.ebpf_guarantee import ebpf_guarantee
from bench.guarantees.ebpf_limits import ebpf_limits
from bench.guarantees.host_connections import host_connections
from bench.guarantees.live_changes import live_changes
from bench.guarantees.onset import onset
from bench.guarantees.teams import teams
from bench.guarantees.wake_up import wake_up
from bench.harm.long_path import long_path
from bench.harm.ordinary_traffic import harm
from bench.harm.take_over import take_over
from bench.harness.figures import Figure, markdown, table
from bench.harness.options import Options, print_error, say, trace
from bench.harness.outputs import require_writable, save
from bench.packet_cost.ebpf import ebpf_packet_cost, ebpf_program
from bench.packet_cost.edge_cost import edge_cost
from bench.packet_cost.fast_nic import fast_nic
from bench.packet_cost.marks import marks_cost
from bench.packet_cost.shaping_cost import shaping_cost
from bench.packet_cost.tc import packet_cost
from bench.packet_cost.uplink_windows import uplink_windows_cost
from bench.programs.busy_cpus import on_busy_cpus
from bench.programs.report import programs
from bench.rack.cases import rack
from bench.rack.shared_uplink import shared_uplink
from bench.reaction.kube_latency import kube_latency
from bench.reaction.kube_namespaces import kube_namespaces
from bench.reaction.kube_outage import kube_outage
from bench.reaction.node_pods import node_pods
from bench.reaction.observe_switch import observe_switch
from bench.reaction.repair import repair
from bench.scenarios.cases import scenarios
from bench.service import timeline
from bench.service.cases import service
from bench.windows.report import windows
from netqos.cli.demo.stage import require_tools
from netqos.cli.interrupts import repeat_discarded_interrupts
from netqos.errors import NetqosError, Rejected, Unsupported
from netqos.rig.namespaces import reexec_in_user_namespace
from testbed.environment import Unavailable
from testbed.releases import has_commit

BENCHES: Mapping[str, Callable[[Options], list[Figure]]] = {
    "service": service,
    "rack": rack,
    "windows": windows,
    "downloads": downloads,
    "own-messages": own_messages,
    "busy-cpus": on_busy_cpus,
    "programs": programs,
    "scenarios": scenarios,
    "teams": teams,
    "shared-uplink": shared_uplink,
    "marks-cost": marks_cost,
    "onset": onset,
    "predictions": predictions,
    "duplex": duplex,
    "harm": harm,
    "wake-up": wake_up,
    "take-over": take_over,
    "fast-nic": fast_nic,
    "shaping-cost": shaping_cost,
    "packet-cost": packet_cost,
    "edge-cost": edge_cost,
    "uplink-windows-cost": uplink_windows_cost,
    "host-connections": host_connections,
    "many": many,
    "queries": queries,
    "status-cost": status_cost,
    "repair": repair,
    "live-changes": live_changes,
    "bottleneck": bottleneck,
    "bbr": bbr,
    "long-path": long_path,
    "burst": burst,
    "loop-cost": loop_cost,
    "lateness": lateness,
    "link-storm": link_storm,
    "streams": streams,
    "ebpf-program": ebpf_program,
    "ebpf-packet-cost": ebpf_packet_cost,
    "ebpf-guarantee": ebpf_guarantee,
    "ebpf-limits": ebpf_limits,
    "kube-latency": kube_latency,
    "kube-namespaces": kube_namespaces,
    "kube-outage": kube_outage,
    "node-lists": node_lists,
    "measure": measure,
    "dry-run": dry_run,
    "delay": delay,
    "observe-switch": observe_switch,
    "cluster-reviews": cluster_reviews,
    "cluster-expander": cluster_expander,
    "cluster-quota": cluster_quota,
    "cluster-refusals": cluster_refusals,
    "cluster-placement": cluster_placement,
    "cluster-writes": cluster_writes,
    "cluster-scale": cluster_scale,
    "node-pods": node_pods,
}

LONG = frozenset(
    {
        "bbr",
        "bottleneck",
        "burst",
        "busy-cpus",
        "delay",
        "downloads",
        "dry-run",
        "harm",
        "kube-outage",
        "long-path",
        "loop-cost",
        "measure",
        "node-pods",
        "own-messages",
        "programs",
        "rack",
        "scenarios",
        "shared-uplink",
        "teams",
        "windows",
    }
)
"""Benchmarks that take ten minutes or more, or need a real node. They run only when named."""

WITH_CASES = (
    "bbr",
    "bottleneck",
    "burst",
    "busy-cpus",
    "delay",
    "downloads",
    "ebpf-guarantee",
    "edge-cost",
    "harm",
    "host-connections",
    "long-path",
    "loop-cost",
    "measure",
    "node-pods",
    "onset",
    "own-messages",
    "programs",
    "rack",
    "scenarios",
    "teams",
    "shared-uplink",
    "service",
    "windows",
)
"""Benchmarks whose cases `--case` selects."""

ALL = "all"

COMMANDS: Mapping[str, Callable[[Sequence[str]], int]] = {
    "compare": comparison.main,
    "diff": comparison.diff,
    "show": comparison.show,
    "picture": bottleneck_picture.main,
    "timeline": timeline.main,
}


def main(argv: Sequence[str]) -> int:
    """Run the comparison or the named benchmarks. `all` selects every benchmark that is not in `LONG`."""
    if argv and argv[0] in COMMANDS:
        return COMMANDS[argv[0]](argv[1:])
    is_measured = any(word in BENCHES or word in {ALL, "-h", "--help"} for word in argv)
    if is_measured or (argv and not argv[0].startswith("-")):
        return measure(argv)
    return COMMANDS["compare"](argv)


def measure(argv: Sequence[str]) -> int:
    """Run the named benchmarks."""
    parser = _parser()
    arguments = parser.parse_args(argv)
    if arguments.case and (whole := [name for name in arguments.names if name not in WITH_CASES]):
        parser.error(f"--case does not apply to {', '.join(whole)}; it applies to {', '.join(WITH_CASES)}")
    options = Options(
        runs=arguments.runs,
        onsets=arguments.onsets,
        minutes=arguments.minutes,
        cases=tuple(arguments.case),
        base=arguments.base,
        first_seed=arguments.first_seed,
    )
    try:
        require_writable((arguments.json, arguments.markdown))
        require_tools()
        reexec_in_user_namespace()
    except NetqosError as problem:
        print_error(f"bench: {problem}")
        return 2 if isinstance(problem, Rejected) else 1
    figures: list[Figure] = []
    failed: list[str] = []
    is_saved = True
    try:
        for name in _chosen(arguments.names):
            bench_figures = _run(name, options)
            figures += bench_figures or []
            failed += [name] if bench_figures is None else []
            is_saved = _save(arguments, figures, options)
    except KeyboardInterrupt:
        failed.append("the rest (interrupted)")
    print(table(figures))
    if failed:
        print_error(f"bench: could not be run: {', '.join(failed)}")
    return 0 if is_saved and not failed else 1


def _chosen(names: Sequence[str]) -> list[str]:
    short = [name for name in BENCHES if name not in LONG]
    return [bench_name for name in names for bench_name in (short if name == ALL else [name])]


def _save(arguments: argparse.Namespace, figures: Sequence[Figure], options: Options) -> bool:
    """Write the results so far, so that an interrupted run loses nothing."""
    document = json.dumps(_document(figures, options), indent=2) + "\n"
    return save([(arguments.json, lambda: document), (arguments.markdown, lambda: markdown(figures))])


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="./dev bench", description="Run the benchmarks.")
    parser.add_argument(
        "names",
        nargs="+",
        metavar="NAME",
        type=_name,
        help=f"compare (the default), diff, show, picture, timeline, {ALL}, or some of {', '.join(BENCHES)}",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the figures of every run")
    parser.add_argument("--markdown", type=Path, metavar="FILE", help="write the results as Markdown tables")
    parser.add_argument("--runs", type=_positive, default=3, metavar="N", help="runs per figure (default: 3)")
    parser.add_argument(
        "--case",
        action="append",
        default=[],
        metavar="TEXT",
        help="run only the cases whose name contains TEXT, in which * matches anything (repeatable); "
        f"for {', '.join(WITH_CASES)}. rack then chooses among more cases than it runs by default",
    )
    parser.add_argument(
        "--base",
        metavar="COMMIT",
        type=_commit,
        help="a commit to run beside the working tree: its ebpf in service, "
        "and its daemon in rack, downloads, own-messages, busy-cpus, edge-cost, "
        "status-cost (default there: the last release), windows (default there: windows off), "
        "programs (default there: 0.9.0) and loop-cost (default there: 0.4.0)",
    )
    parser.add_argument(
        "--first-seed",
        type=_positive,
        default=0,
        metavar="N",
        help="repeat windows with new seeds, from N on",
    )
    parser.add_argument(
        "--onsets", type=_positive, default=10, metavar="N", help="L0 joins in onset (default: 10)"
    )
    parser.add_argument(
        "--minutes",
        type=_positive,
        metavar="N",
        help="length of kube-outage (default: 10)",
    )
    return parser


def _name(text: str) -> str:
    if text not in BENCHES and text != ALL:
        raise argparse.ArgumentTypeError(f"{text!r} is not one of {', '.join([*COMMANDS, ALL, *BENCHES])}")
    return text


def _commit(text: str) -> str:
    if not has_commit(text):
        raise argparse.ArgumentTypeError(f"{text!r} is no commit of this checkout; `git log` lists them")
    return text


def _positive(text: str) -> int:
    number = int(text) if text.isdecimal() else 0
    if number < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return number


def _run(name: str, options: Options) -> list[Figure] | None:
    start_s = time.monotonic()
    say(f"{name} ...")
    try:
        return BENCHES[name](options)
    except (Rejected, Unsupported, Unavailable) as problem:
        print_error(f"bench: {name}: {problem}")
        return None
    except Exception:  # noqa: BLE001 - a failing benchmark must not stop the others
        trace()
        return None
    finally:
        say(f"{name} took {time.monotonic() - start_s:.0f} s")


def _document(figures: Sequence[Figure], options: Options) -> dict[str, object]:
    return {
        "netqos": netqos.__version__,
        "kernel": platform.release(),
        "python": platform.python_version(),
        "cpus": os.cpu_count(),
        "runs": options.runs,
        "figures": [figure.as_json() for figure in figures],
    }


if __name__ == "__main__":
    repeat_discarded_interrupts()
    sys.exit(main(sys.argv[1:]))
