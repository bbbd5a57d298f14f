"""`./dev vm`: a command, mostly tests, under one of Debian's kernels."""

from __future__ import annotations

import argparse
import compileall
import sys
import sysconfig

from tests.environment import ROOT, Unavailable
from tests.vm import guest, kernels


def main() -> int:
    """The command's exit code; 1 where the guest could not run it."""
    parser = argparse.ArgumentParser(prog="./dev vm", description=__doc__)
    parser.add_argument(
        "--kernel", default=kernels.DEFAULT_PACKAGE, metavar="PACKAGE", help="default: %(default)s"
    )
    parser.add_argument("program", help="what runs there, as root: pytest, sh, netqosctl")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    asked = parser.parse_args()
    try:
        kernel = kernels.fetched(asked.kernel)
        # What the guest compiles takes it twenty times as long, and is gone with it.
        for sources in (ROOT / "agent", ROOT / "plugins", sysconfig.get_path("purelib")):
            compileall.compile_dir(sources, quiet=2)
        return guest.run(kernel, [asked.program, *asked.arguments])
    except Unavailable as problem:
        sys.exit(f"dev vm: {problem}")
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
