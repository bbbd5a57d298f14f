"""Parse the `backendOptions.terway` section of the configuration."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from netqos.errors import Rejected
from netqos.model.texts import format_value

DEFAULT_FOLDER = "/var/lib/terway/qos"
SECTION = "backendOptions.terway"
KEYS = ("folder",)


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """`folder` is the absolute host path of the directory that terway-qos watches."""

    folder: str = DEFAULT_FOLDER


def parse(options: Mapping[str, object]) -> Options:
    """Parse the options, or raise `Rejected` listing every problem."""
    problems = [f"{name}: unknown option; allowed: {', '.join(KEYS)}" for name in options if name not in KEYS]
    folder = options.get("folder", DEFAULT_FOLDER)
    parts = folder.split("/") if isinstance(folder, str) else []
    is_path = isinstance(folder, str) and folder.startswith("/") and folder.strip("/") != ""
    if not is_path or ".." in parts or "\0" in str(folder):
        problems.append(f"folder: {format_value(folder)}; allowed: an absolute path such as {DEFAULT_FOLDER}")
    if problems:
        raise Rejected(
            "; ".join(problems),
            subject=SECTION,
            hint="the only option is `folder`, the folder that terway-qos watches",
            problems=tuple(problems),
        )
    return Options(folder=str(folder).rstrip("/"))
