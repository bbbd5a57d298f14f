"""Parse netqosctl's arguments, run the command and turn errors into exit codes.

Only the requested command's module is imported, to keep startup fast. docs/cli.md lists the exit codes.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Sequence

from netqos.cli.client import Problem, StatusClient
from netqos.cli.commands.base import FAILED, Call
from netqos.cli.interrupts import INTERRUPTED, raise_on_interrupt
from netqos.cli.output.screen import Screen, handle_broken_pipe
from netqos.cli.parser import parse

Runner = Callable[[Call], int]


def run(argv: Sequence[str]) -> int:
    """Run the requested command and return its exit code."""
    try:
        if argv[:1] == ["demo"]:
            return _demo(argv[1:])
        arguments = parse(argv)
        if arguments.command == "demo":
            return _demo(["--json"] if arguments.json else [])
        runner = _load_runner(arguments.runs)
        _escape_unencodable_output()
        screen = Screen.of_terminal(arguments.color)
        raise_on_interrupt()
        call = Call(arguments=arguments, client=StatusClient(arguments.socket), screen=screen)
        return _run_command(call, runner)
    except KeyboardInterrupt:
        print("netqosctl: interrupted", file=sys.stderr)
        return INTERRUPTED
    finally:
        raise_on_interrupt()


def _run_command(call: Call, runner: Runner) -> int:
    """Run a command, print any error to stderr and return the exit code."""
    try:
        code = runner(call)
        sys.stdout.flush()
    except Problem as problem:
        call.screen.note(problem.message, hint=problem.hint, problems=problem.problems)
        return problem.code
    except BrokenPipeError:
        return handle_broken_pipe()
    except OSError as problem:
        call.screen.note(f"cannot write the output: {problem.strerror or problem}")
        _drop_unwritable_output()
        return FAILED
    return code


def _drop_unwritable_output() -> None:
    """Discard buffered output that cannot be written. Otherwise Python's flush at exit fails, with status 120."""
    try:
        sys.stdout.flush()
    except OSError:
        handle_broken_pipe()


def _load_runner(name: str) -> Runner:
    module, _, function = name.partition(":")
    runner: Runner = getattr(importlib.import_module(f"netqos.cli.{module}"), function)
    return runner


def _demo(argv: Sequence[str]) -> int:
    from netqos.cli import demo  # noqa: PLC0415 - only the demo needs the test rig

    raise_on_interrupt()
    return int(demo.main(argv))


def _escape_unencodable_output() -> None:
    """Escape characters that the terminal's encoding lacks, instead of raising UnicodeEncodeError."""
    for stream in (sys.stdout, sys.stderr):
        reconfigure = getattr(stream, "reconfigure", None)
        if reconfigure is not None:
            reconfigure(errors="backslashreplace")
