"""The end of every `--help`: examples and exit codes."""

from __future__ import annotations

import argparse
from collections.abc import Iterable


class HelpFormatter(argparse.HelpFormatter):
    """Wraps each line of a description on its own, and leaves indented lines as they are."""

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        fill = super()._fill_text
        return "\n".join(
            line if line.startswith(" ") else fill(line, width, indent) for line in text.split("\n")
        )


def epilog(examples: Iterable[str], exit_codes: str) -> str:
    """Format the text that follows the options."""
    return "\n".join(("examples:", *(f"  {line}" for line in examples), "", f"exit codes: {exit_codes}"))
