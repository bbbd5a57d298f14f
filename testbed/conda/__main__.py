"""`python -m testbed.conda fetch | path NAME | lock`: install the locked programs, locate one, or update the lock."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

from testbed.conda.lock_file import ENVIRONMENTS, Package, write_lock
from testbed.conda.programs import PROGRAMS, program
from testbed.environment import Unavailable, cache_folder

USAGE = f"usage: python -m testbed.conda fetch | lock | path NAME\nnames: {', '.join(PROGRAMS)}"


def main(arguments: list[str]) -> int:
    match arguments:
        case ["fetch"]:
            for name in PROGRAMS:
                program(name)
        case ["path", name] if name in PROGRAMS:
            print(program(name))
        case ["lock"]:
            lock()
        case ["install", prefix, *packages]:  # the child process of programs.installed
            install([Package(*package_line.split()) for package_line in packages], Path(prefix))
        case _:
            print(USAGE, file=sys.stderr)
            return 2
    return 0


def lock() -> None:
    from testbed.conda import channel  # noqa: PLC0415 `fetch` runs before every test run and must start fast

    cache = cache_folder() / "conda" / "repodata"
    write_lock({name: asyncio.run(channel.resolve(specs, cache)) for name, specs in ENVIRONMENTS.items()})


def install(packages: list[Package], prefix: Path) -> None:
    from testbed.conda import channel  # noqa: PLC0415 as in `lock`

    try:
        asyncio.run(channel.install(packages, prefix))
    except Exception as problem:  # py-rattler's errors have no common base class
        raise Unavailable(str(problem)) from problem


if __name__ == "__main__":
    try:
        status = main(sys.argv[1:])
    except Unavailable as problem:
        print(problem, file=sys.stderr)
        status = 1
    # On a busy machine, a thread of py-rattler can still call into the interpreter after it has delivered its result.
    # If the interpreter is shutting down by then, the process crashes. So leave without that shutdown.
    sys.stdout.flush()
    os._exit(status)
