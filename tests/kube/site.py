"""Run setup code in a daemon's process, and its mount namespace, before the daemon starts."""

from __future__ import annotations

from pathlib import Path

from netqos.rig.processes import tool_environment

BIND = 4096

_MOUNT = """
import ctypes

libc = ctypes.CDLL(None, use_errno=True)

def mount(source, target, kind=None, flags=0):
    if libc.mount(source.encode(), target.encode(), kind and kind.encode(), flags, None):
        raise OSError(ctypes.get_errno(), "mount " + target)
"""


def site(folder: Path, code: str) -> dict[str, str]:
    """Return an environment in which Python runs `code` first, with a `mount` function in scope.

    `Daemon` already starts netqosd in a private mount namespace.
    """
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text(_MOUNT + code, encoding="utf-8")
    paths = [str(folder), *filter(None, [tool_environment().get("PYTHONPATH")])]
    return {"PYTHONPATH": ":".join(paths)}
