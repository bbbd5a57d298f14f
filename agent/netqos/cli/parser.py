"""Build netqosctl's argument parser from the command table."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import Any

import netqos
from netqos.cli import values
from netqos.cli.arguments import COMMANDS, COMMON, Argument

EPILOG = (
    "exit codes: 0 success, 1 failure, 2 usage error, 3 daemon not reachable, 4 no such pod, override or device, "
    "5 input rejected, 130 interrupted"
)


def parse(argv: Sequence[str]) -> argparse.Namespace:
    """Parse the arguments; exits with status 2 on a usage error."""
    arguments = build_parser().parse_args(values.join_negative_values(argv))
    problem = arguments.check(arguments) if arguments.check is not None else ""
    if problem:
        arguments.parser.error(problem)
    return arguments


def build_parser() -> argparse.ArgumentParser:
    """Build the parser with all subcommands."""
    parser = argparse.ArgumentParser(
        prog="netqosctl",
        description="Inspects and controls netqos on this node.",
        epilog=EPILOG,
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"netqosctl {netqos.__version__}")
    for argument in COMMON:
        _add(parser, argument)
    commands = parser.add_subparsers(metavar="COMMAND", required=True, dest="command")
    for command in COMMANDS:
        # The demo parses its own options, so its subparser here is only a help entry.
        subparser = commands.add_parser(
            command.name, help=command.help, description=command.help, epilog=EPILOG, allow_abbrev=False
        )
        subparser.set_defaults(runs=command.runs, check=command.check, parser=subparser)
        for argument in command.arguments:
            _add(subparser, argument)
        for argument in COMMON:
            # Common options may precede or follow the command. A default here would overwrite a preceding value.
            _add(subparser, argument, suppress_default=True)
    return parser


def _add(parser: argparse.ArgumentParser, argument: Argument, *, suppress_default: bool = False) -> None:
    help_text = (
        argument.help
        if argument.default in (None, False, "", 0)
        else f"{argument.help} (default: {argument.default})"
    )
    settings: dict[str, Any] = {"help": help_text.replace("%", "%%")}
    if not argument.metavar and not argument.choices:
        settings["action"] = "store_true"
    if argument.metavar:
        settings["metavar"] = argument.metavar
    if argument.choices:
        settings["choices"] = argument.choices
    if argument.type is not None:
        settings["type"] = argument.type
    if argument.name.startswith("--"):
        settings["default"] = argparse.SUPPRESS if suppress_default else argument.default
        settings["dest"] = argument.dest or argument.name.strip("-").replace("-", "_")
    parser.add_argument(argument.name, **settings)
