"""The manifests that the controller's command prints."""

import subprocess
import sys


def manifests(*flags):
    command = [sys.executable, "-m", "netqos.cluster", "manifests", *flags]
    return subprocess.run(command, capture_output=True, text=True, check=False)
