"""`./dev node`: run a real node with netqosd from the checkout, for experiments.

`start --helm IMAGE` runs a cluster without netqosd instead (playground.py). `./dev` builds and adds the image archive.

`start` leaves the node running until `stop`. The background process (`keep`, see keeper.py) records the node's
addresses in .dev/node.json. $NETQOS_NODE_STATE selects another state file and thus another node. If
$NETQOS_NODE_OWNER is a PID, the node stops when that process exits.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from netqos.cli.interrupts import repeat_discarded_interrupts
from netqos.rig.namespaces import sweep
from testbed.conda.programs import client_folder
from testbed.environment import Unavailable
from testbed.node import keeper
from testbed.node.agent import SOCKET
from testbed.node.branches import sweep_branches
from testbed.node.machine import enter_command
from testbed.node.playground import LINK_BPS, cluster_for_helm, node_with_agent
from testbed.node.programs import find_node_programs
from testbed.node.real_node import NAME

PORTS = range(5201, 5209)
START_S = 300

USAGE = """usage: ./dev node start --helm
       ./dev node [start | stop | env | run COMMAND...]"""


def main(arguments: Sequence[str]) -> int:
    """Run a subcommand and return its exit code."""
    match list(arguments):
        case [] | ["start"]:
            return start()
        case ["start", "--helm", image]:
            return start(image)
        case ["stop"]:
            return stop()
        case ["env"]:
            return show_environment()
        case ["run", *command] if command:
            return run(command)
        case ["keep", *images]:
            return keep(*map(Path, images))
        case ["help" | "-h" | "--help"]:
            print(USAGE)
            return 0
        case _:
            print(USAGE, file=sys.stderr)
            return 2


def start(image: str = "") -> int:
    """Start the node, or with netqos's `image` the cluster, unless it is running, and print usage hints."""
    if keeper.read_state() is None:
        try:
            find_node_programs()
        except Unavailable as error:
            print(f"node: {error}", file=sys.stderr)
            return 1
        if not _wait_started([image] if image else []):
            print(f"node: failed to start; {keeper.LOG} ends with\n{_log_end()}", file=sys.stderr)
            return 1
    if (state := keeper.read_state()) and state.get("image", "") != image:
        print(
            "node: running with other options or an older image; first run ./dev node stop", file=sys.stderr
        )
        return 1
    print(_cluster_welcome() if image else _welcome())
    return 0


def stop() -> int:
    """Stop a running or starting node, and remove the leftovers of a killed one."""
    was_running = keeper.end()
    _sweep()
    print("node: stopped" if was_running else "node: not running")
    return 0


def show_environment() -> int:
    """Print shell exports, for `eval "$(./dev node env)"`."""
    state = keeper.read_state()
    if state is None:
        print("node: not running; start it with ./dev node", file=sys.stderr)
        return 1
    for name in ("KUBECONFIG", "NETQOS_SOCKET", "WIRE"):
        print(f"export {name}={shlex.quote(state[name])}")
    folders = f"{Path(sys.executable).parent}:{client_folder()}"
    print(f"export PATH={shlex.quote(folders)}:$PATH")
    return 0


def run(command: Sequence[str]) -> int:
    """Run a program on the node."""
    state = keeper.read_state()
    if state is None:
        print("node: not running; start it with ./dev node", file=sys.stderr)
        return 1
    return subprocess.run(enter_command(int(state["init"]), command), check=False).returncode


def keep(image: Path | None = None) -> int:
    """Run a node, or with netqos's `image` the cluster, until SIGTERM."""
    signal.signal(signal.SIGTERM, _interrupted)
    keeper.enter()
    with (
        contextlib.suppress(KeyboardInterrupt),
        cluster_for_helm(find_node_programs(), image)
        if image
        else node_with_agent(find_node_programs()) as running,
    ):
        node = running.node
        for port in PORTS:
            running.outside.popen(["iperf3", "--server", "--port", str(port)])
        state = {
            "init": str(node.machine.init),
            "KUBECONFIG": str(node.server.access.kubeconfig),
            "NETQOS_SOCKET": str(node.machine.folder / SOCKET.lstrip("/")),
            "WIRE": running.outside.address,
            "image": str(image or ""),
        }
        keeper.write_state(state)
        owner = os.environ.get("NETQOS_NODE_OWNER")
        while owner is None or Path("/proc", owner).exists():
            time.sleep(1)
            if running.restarter and running.restarter.poll(time.monotonic()):
                print("netqosd exited and was restarted", flush=True)
    return 0


def _interrupted(*_: object) -> NoReturn:
    """Raise KeyboardInterrupt, and ignore further signals during teardown."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def _wait_started(arguments: Sequence[str]) -> bool:
    """Start a keeper if there is none and wait until its node is ready; clean up if it exits instead."""
    process: subprocess.Popen[bytes] | None = None
    launched_here = False
    end_s = time.monotonic() + START_S
    try:
        while keeper.read_state() is None:
            if process is None:
                launched_here = True  # an interrupted launch may already have started the keeper
                process = keeper.launch(arguments)
                launched_here = process is not None
            if process is not None and process.poll() is not None:
                keeper.kill_children(process.pid)
                _sweep()
                return False
            if time.monotonic() > end_s:
                _sweep()
                return False
            time.sleep(0.05)
    except KeyboardInterrupt:
        if launched_here:
            keeper.end()
        if process is not None:
            process.wait()  # the sweep takes a zombie for a live owner
            keeper.kill_children(process.pid)
        _sweep()
        raise
    return True


def _sweep() -> None:
    """Remove the leftovers of dead keepers, which may have died before recording what they created."""
    sweep()
    sweep_branches()


def _log_end() -> str:
    return "\n".join(keeper.LOG.read_text(encoding="utf-8", errors="replace").splitlines()[-15:])


def _welcome() -> str:
    return f"""The node {NAME} is Ready, and netqosd is running on it. netqosd is restarted whenever it exits.
The external host is $WIRE, with iperf3 servers on ports {PORTS[0]} to {PORTS[-1]}. In a root shell:

    eval "$(./dev node env)"
    kubectl get nodes
    netqosctl status
    ./dev node run ip -brief address      # any command, on the node
    ./dev node stop

Pods need nodeName {NAME} and the image test.local/pod:1. testbed/node/example.md has examples."""


def _cluster_welcome() -> str:
    return f"""The nodes {NAME}, worker-2 and worker-3 are Ready. They have netqos's image, but netqos is not installed.
The link of {NAME} carries {LINK_BPS // 10**6} Mbit/s. Beyond it are the other nodes and the external host $WIRE,
with iperf3 servers on ports {PORTS[0]} to {PORTS[-1]}. In a root shell:

    eval "$(./dev node env)"
    helm install netqos daemonset/chart -n netqos-system --create-namespace --wait
    kubectl netqos status
    ./dev node stop

Pods need the image test.local/pod:1, which has busybox and iperf3. docs/tutorial.md has examples."""


if __name__ == "__main__":
    repeat_discarded_interrupts()
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        print("node: interrupted", file=sys.stderr)
        sys.exit(130)
