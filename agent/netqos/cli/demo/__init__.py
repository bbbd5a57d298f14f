"""`netqosctl demo`, whose entry point is `main(argv)`."""

from __future__ import annotations

from netqos.cli.demo.command import main

__all__ = ["main"]
