"""The command line of netqosd.

Exit codes: 0 success, 1 failure (the last line on stderr says why), 2 usage error, 5 configuration rejected with no
last good one to fall back on, 130 interrupted during startup. Once the daemon is serving, Ctrl-C exits with 0.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

import netqos
from netqos.cli.interrupts import INTERRUPTED, raise_on_interrupt
from netqos.cli.output.help import HelpFormatter, epilog
from netqos.cli.output.screen import fit_terminal, handle_broken_pipe
from netqos.errors import NetqosError, Rejected

DEFAULT_CONFIG = Path("/etc/netqos/netqos.yaml")
DONE = 0
FAILED = 1
REJECTED = 5
EXIT_CODES = "0 success, 1 failure, 2 usage error, 5 configuration rejected, 130 interrupted"
EXAMPLES = ("netqosd --check-config", "netqosd --config ./netqos.yaml --dry-run")


def run(argv: Sequence[str]) -> int:
    """Run netqosd with these arguments and return its exit code."""
    try:
        return _run(build_parser().parse_args(argv))
    except Rejected as problem:
        _print_error(problem)
        return REJECTED
    except NetqosError as problem:
        _print_error(problem)
        return FAILED
    except KeyboardInterrupt:
        print("netqosd: interrupted", file=sys.stderr)
        return INTERRUPTED
    finally:
        raise_on_interrupt()


def _run(arguments: argparse.Namespace) -> int:
    if arguments.list_backends:
        return _list_backends()
    from netqos.runtime.startup import modes, supervisor  # noqa: F401, PLC0415 - keeps `--version` and `--help` fast

    raise_on_interrupt()
    if arguments.check_config:
        return _print(modes.check_config(arguments.config))
    if arguments.dry_run:
        return _print(modes.dry_run(arguments.config))
    if arguments.once:
        return _print(modes.once(arguments.config))
    return modes.serve(arguments.config)


def _list_backends() -> int:
    from netqos.backend.registry import list_backends  # noqa: PLC0415 - as above

    for backend in list_backends():
        print(f"{backend.name}\t{backend.distribution} {backend.version}\t{backend.state}")
    return DONE


def _print(result: tuple[int, str]) -> int:
    code, text = result
    try:
        print(fit_terminal(text, sys.stdout), flush=True)
    except BrokenPipeError:
        handle_broken_pipe()
    return code


def _print_error(problem: NetqosError) -> None:
    details = problem.problems if isinstance(problem, Rejected) else ()
    for line in details or (str(problem),):
        print(fit_terminal(f"netqosd: {line}", sys.stderr), file=sys.stderr)


def build_parser() -> argparse.ArgumentParser:
    """Build netqosd's argument parser."""
    parser = argparse.ArgumentParser(
        prog="netqosd",
        description="Shapes this node's pod traffic by priority level (L0, L1, L2).",
        epilog=epilog(EXAMPLES, EXIT_CODES),
        formatter_class=HelpFormatter,
    )
    parser.add_argument(
        "--config",
        type=Path,
        default=DEFAULT_CONFIG,
        metavar="FILE",
        help="configuration file; conf.d/*.yaml beside it is read after it (default: %(default)s)",
    )
    parser.add_argument("--version", action="version", version=f"netqosd {netqos.__version__}")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument(
        "--check-config", action="store_true", help="report all problems of the configuration and exit"
    )
    mode.add_argument(
        "--dry-run", action="store_true", help="print what would be changed on this node and exit"
    )
    mode.add_argument("--once", action="store_true", help="apply the desired state once and exit")
    mode.add_argument(
        "--list-backends",
        action="store_true",
        help="list the installed backends and whether each loads, and exit (see also netqosctl doctor)",
    )
    return parser
