"""Generate the man pages from the argument parsers, so that they always agree with `--help`."""

from __future__ import annotations

import argparse
import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from argparse_manpage.manpage import Manpage

import netqos
from netqos.cli import daemon_command, parser
from netqos.cli.demo.command import parser as demo_parser

FILES = {
    "/etc/netqos/netqos.yaml": "The configuration. conf.d/*.yaml beside it is read after it.",
    "/run/netqos/netqosd.sock": "The status socket.",
    "/var/lib/netqos": "State that survives a restart.",
}


@contextmanager
def _fixed_width() -> Iterator[None]:
    """Keep argparse from wrapping to the terminal's width: man wraps the lines itself."""
    before, os.environ["COLUMNS"] = os.environ.get("COLUMNS"), "1000"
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
    page = Manpage(described, format="single-commands-section")
    page.description, page.section, page.manual = summary, 8, "netqos"
    page.source = f"netqos {netqos.__version__}"
    page.date = " "  # the day of generation would make `init` see an installed page as changed
    other = "netqosd" if described.prog == "netqosctl" else "netqosctl"
    sections = {
        "examples": "\n".join((".nf", *(line.replace("-", r"\-") for line in examples), ".fi")),
        "exit status": exit_codes,
        "files": "\n".join(f".TP\n.I {path}\n{meaning}" for path, meaning in FILES.items()),
        "see also": f".BR {other} (8),\n.BR tc\\-htb (8),\n.BR nft (8)",
    }
    for heading, content in sections.items():
        page.add_section(heading, "=", content)
    return str(page)
