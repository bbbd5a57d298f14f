"""The invocation record, exit codes and response handling that all commands share."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from netqos.cli.client import UPGRADE_HINT, Json, Problem, StatusClient
from netqos.cli.output.screen import Screen

DONE = 0
FAILED = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """One invocation of a command: its arguments, the daemon client and the output."""

    arguments: argparse.Namespace
    client: StatusClient
    screen: Screen

    @property
    def wants_json(self) -> bool:
        """Whether --json was given."""
        return bool(self.arguments.json)


@contextmanager
def expect_schema() -> Iterator[None]:
    """Turn errors caused by an unexpected response schema into a version mismatch message."""
    try:
        yield
    except KeyError as field:
        raise Problem(
            f"the response lacks {field}, so the agent is too old for this client", hint=UPGRADE_HINT
        ) from None
    except (TypeError, AttributeError, IndexError, ValueError) as problem:
        hint = "check that the versions match: netqosctl --version, netqosd --version"
        raise Problem(f"the daemon's response has an unexpected format ({problem!r})", hint=hint) from None


def print_response(call: Call, name: str, answer: Json, show: Callable[[Screen, Json], None]) -> int:
    """Print the daemon's response as JSON, or as text with `show`."""
    if call.wants_json:
        call.screen.json(name, answer)
    else:
        with expect_schema():
            show(call.screen, answer)
    return DONE
