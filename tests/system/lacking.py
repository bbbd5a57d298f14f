"""Run a program as on a kernel that lacks some nft expressions, qdiscs, filters, actions or kinds of link."""

import hashlib
import os
import subprocess
from pathlib import Path

from testbed.environment import cache_folder

AZURE_LINUX = ("fib", "socket", "fwd", "dup")
_SOURCE = Path(__file__).with_suffix(".c")


def environment_without(*kinds):
    """Return the environment variables under which the kernel refuses these kinds, such as `fib` or `htb`."""
    library = cache_folder() / f"lacking-{hashlib.sha256(_SOURCE.read_bytes()).hexdigest()[:12]}.so"
    if not library.exists():
        library.parent.mkdir(parents=True, exist_ok=True)
        built = library.with_suffix(f".{os.getpid()}")
        subprocess.run(["clang", "-shared", "-fPIC", "-O2", "-o", built, _SOURCE], check=True)
        built.rename(library)
    return {"LD_PRELOAD": str(library), "LACKING": " ".join(kinds)}
