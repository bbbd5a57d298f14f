"""Package the chart with defaults that fit the released image."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from testbed.conda.programs import program
from testbed.environment import ROOT
from tools.release.commands import ReleaseFailed, run
from tools.version import VERSION

CHART = ROOT / "daemonset" / "chart"


def package(output: Path, *, name: str, architectures: Sequence[str], repository: str, tag: str) -> Path:
    """Write the chart to `output`. Its pods run that image; if it has one architecture, only on such nodes."""
    with tempfile.TemporaryDirectory() as scratch:
        chart = shutil.copytree(CHART, Path(scratch, name))
        values = chart / "values.yaml"
        _replace(chart / "Chart.yaml", r"^name: .*$", f"name: {name}")
        _replace(values, r"^(image:\n)  repository: .*$", rf'\1  repository: "{repository}"')
        _replace(values, r'^  tag: ""$', f'  tag: "{tag}"')
        if len(architectures) == 1:
            selector = f'kubernetes.io/arch: "{architectures[0]}"'
            _replace(values, r"^( +)kubernetes.io/os: linux$", rf"\g<0>\n\1{selector}")
        run(program("helm4"), "package", chart, f"--destination={output}")
    return output / f"{name}-{VERSION}.tgz"


def _replace(path: Path, pattern: str, replacement: str) -> None:
    """Edit YAML as text, to keep the comments that `helm show values` prints."""
    text, count = re.subn(pattern, replacement, path.read_text(encoding="utf-8"), flags=re.MULTILINE)
    if not count:
        raise ReleaseFailed(f"the chart's {path.name} has no line like {pattern}; update {__file__}")
    path.write_text(text, encoding="utf-8")
