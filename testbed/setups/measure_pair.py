"""Print the two results of `kubectl netqos measure` that the README and the manual show. This takes 80 s, as root:

    ./dev run python -m testbed.setups.measure_pair

A real daemon first observes behind a line, and then enforces the suggested total.
"""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import replace
from typing import Any

from netqos.cli.kubectl.commands.measure import command
from netqos.cli.output.screen import Screen
from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, netqosctl, running, workload
from netqos.rig.networks import Network
from netqos.rig.node import Rig
from netqos.testing.states import M
from testbed.namespaces.hop_line import add_line
from testbed.setups.measure_steps import run_steps

LINE_BPS = 60 * M
WRONG_TOTAL_BPS = 200 * M


def _ask(daemon: Daemon, *arguments: str) -> Any:
    return json.loads(subprocess.check_output(netqosctl(daemon, ["--json", *arguments])))


def _measure(rig: Rig, mode: str, total_bps: int) -> dict[str, Any]:
    document = {
        "node": {"mode": mode, "bandwidth": {"tx": total_bps, "rx": total_bps}},
        "policy": {"enable": True},
        "workloads": [workload(rig, "service", Level.L1), workload(rig, "load", Level.L2)],
    }
    with running(rig, document) as daemon:
        before = _ask(daemon, "status")
        readings = run_steps(rig)
        history = ("history", "--all", "--direction=ingress", "--since=60s")
        decisions = _ask(daemon, *history)["decisions"] if mode == "enforce" else ()
        readings = replace(
            readings,
            before=before,
            after=_ask(daemon, "status"),
            load_pod=_ask(daemon, "explain", "workload:load")["pod"],
            headroom_bps=max((decision["headroom_bps"] for decision in decisions), default=0),
        )
    answer = command.conclude(readings, ["worker-2", "worker-3"])
    screen = Screen(out=sys.stdout, stderr=sys.stderr, columns=80)
    command.show_all(screen, answer)
    screen.line()
    return answer


def main() -> None:
    """Measure twice. The rig's wire stands for both peers."""
    with Rig(("load", "service"), network=Network(hop=True)) as rig:
        add_line(rig, LINE_BPS)
        observed = _measure(rig, "observe", WRONG_TOTAL_BPS)
        if not observed["command"]:
            sys.exit("no total was found for both directions; run this again on a quiet machine")
        _measure(rig, "enforce", observed["suggested_bps"]["egress"])


if __name__ == "__main__":
    main()
