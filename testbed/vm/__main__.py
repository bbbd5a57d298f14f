"""`./dev vm`: run a command, usually tests, under a Debian kernel."""

from __future__ import annotations

import argparse
import compileall
import sys
import sysconfig

from testbed import debian
from testbed.environment import ROOT, Unavailable
from testbed.vm import guest, kernels


def main() -> int:
    """Return the command's exit code, or 1 if the guest could not run it."""
    parser = argparse.ArgumentParser(prog="./dev vm", description=__doc__)
    parser.add_argument(
        "--kernel",
        default=kernels.DEFAULT_PACKAGE,
        help="a version, such as 5.10 or 6.18, or a package (default: %(default)s)",
    )
    parser.add_argument(
        "--steady",
        action="store_true",
        help="count instructions also while the guest is idle, for measuring rates; uses a whole core",
    )
    parser.add_argument(
        "--fast",
        action="store_true",
        help="give the guest a CPU that is four times as fast, for rates of 10G",
    )
    parser.add_argument("program", help="program to run as root in the guest: pytest, sh, netqosctl")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    try:
        kernel = kernels.fetched(options.kernel)
        for package in debian.OVN_PACKAGES:  # the guest has no network
            debian.unpacked(package)
        debian.ngtcp2()
        # Compile on the host: the guest is twenty times slower and discards its writes.
        for sources in (ROOT / "agent", ROOT / "plugins", sysconfig.get_path("purelib")):
            compileall.compile_dir(sources, quiet=2)
        command = [options.program, *options.arguments]
        return guest.run(kernel, command, is_steady=options.steady, is_fast=options.fast)
    except Unavailable as problem:
        sys.exit(f"dev vm: {problem}")
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
