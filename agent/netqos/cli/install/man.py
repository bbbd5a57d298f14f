"""Generate the man pages from the argument parsers, so that they always agree with `--help`."""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from argparse_manpage.manpage import Manpage

import netqos
from netqos.cli import daemon_command, parser
from netqos.cli.demo.command import parser as demo_parser

FILES = {
    "/etc/netqos/netqos.yaml": "The configuration.",
    "/run/netqos/netqosd.sock": "The status socket.",
    "/var/lib/netqos": "State that survives a restart.",
}
DESCRIPTIONS = {
    "netqosctl": "Most commands query netqosd through its status socket. The options for the socket, JSON and "
    "colours may precede or follow any command except demo. After a command, -h prints its help.",
    "netqosd": "netqosd classifies each pod of this node as L0, L1 or L2, gives each level a guarantee and a "
    "ceiling, and enforces the pods' own limits. It runs in the foreground and logs to stderr.",
}


@contextmanager
def _fixed_width() -> Iterator[None]:
    """Keep argparse from wrapping to the terminal's width: man wraps the lines itself."""
    before = os.environ.get("COLUMNS")
    os.environ["COLUMNS"] = "1000"
    try:
        yield
    finally:
        if before is None:
            del os.environ["COLUMNS"]
        else:
            os.environ["COLUMNS"] = before


@_fixed_width()
def pages() -> dict[str, str]:
    """Return the roff source of each page by file name."""
    examples = [line for lines in parser.EXAMPLES.values() for line in lines]
    return {
        "netqosctl.8": _page(
            parser.build_parser(demo=demo_parser()), "inspect and control netqos", examples, parser.EXIT_CODES
        ),
        "netqosd.8": _page(
            daemon_command.build_parser(),
            "shape traffic by priority level",
            daemon_command.EXAMPLES,
            daemon_command.EXIT_CODES,
        ),
    }


def _page(described: argparse.ArgumentParser, summary: str, examples: Iterable[str], exit_codes: str) -> str:
    described.epilog = None  # its parts get sections of their own
    described.description = DESCRIPTIONS[described.prog]
    page = Manpage(described, format="single-commands-section")
    page.description = summary
    page.section = 8
    page.manual = "netqos"
    page.source = f"netqos {netqos.__version__}"
    page.date = " "  # the day of generation would make `init` see an installed page as changed
    other = "netqosd" if described.prog == "netqosctl" else "netqosctl"
    sections = {
        "examples": "\n".join((".nf", *(line.replace("-", r"\-") for line in examples), ".fi")),
        "exit status": "\n".join(
            f".TP\n.B {code}\n{meaning}"
            for code, meaning in re.findall(r"(\d+) (\D+?)(?:, (?=\d)|$)", exit_codes)
        ),
        "files": "\n".join(f".TP\n.I {path}\n{meaning}" for path, meaning in FILES.items()),
        "see also": f".BR {other} (8),\n.BR tc\\-htb (8),\n.BR nft (8)",
    }
    for heading, content in sections.items():
        page.add_section(heading, "=", content)
    title, _, body = str(page).partition("\n")
    return f"{title}\n.nr HY 0\n.nh\n.ad l\n{body}"  # hyphenation would split options and paths
