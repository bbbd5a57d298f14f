"""`python -m testbed.apiserver serve`: run an API server for experiments until Ctrl-C."""

from __future__ import annotations

import signal
import sys

from netqos.rig.namespaces import scratch_folder, sweep_folders
from testbed.apiserver.crds import install_crd
from testbed.apiserver.programs import Programs, find_programs
from testbed.apiserver.server import ApiServer
from testbed.environment import Unavailable


def main(arguments: list[str]) -> int:
    if arguments != ["serve"]:
        print("usage: python -m testbed.apiserver serve", file=sys.stderr)
        return 2
    try:
        programs = find_programs()
    except Unavailable as problem:
        print(problem, file=sys.stderr)
        return 1
    serve(programs)
    return 0


def serve(programs: Programs) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sweep_folders()
    with scratch_folder("apiserver") as folder:
        server = ApiServer(programs, folder / "data")
        try:
            server.start()
            install_crd(server.admin)
            print(f"export KUBECONFIG={server.access.kubeconfig}", flush=True)
            signal.pause()
        except KeyboardInterrupt:
            pass
        finally:
            server.close()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
