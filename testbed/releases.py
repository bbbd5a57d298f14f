"""The source of a released commit."""

import io
import subprocess
import tarfile
from pathlib import Path

from testbed.environment import ROOT, Unavailable


def unpack(commit: str, folder: Path) -> dict[str, str]:
    """Unpack the released source into `folder`, and return the environment in which Python imports it."""
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT)]
    paths = ("agent", "plugins", "docs", "daemonset")
    archive = subprocess.run([*git, "archive", commit, *paths], capture_output=True, check=False)
    if archive.returncode:
        raise Unavailable(f"the released commit {commit} is not in this checkout's history")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        tar.extractall(folder, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    return {"PYTHONPATH": f"{folder}/agent:{folder}/plugins"}
