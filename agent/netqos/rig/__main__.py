"""Build a rig, print how to enter its namespaces, and run a shell on its node."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys

from netqos.rig.namespaces import Namespace, reexec_in_user_namespace
from netqos.rig.networks import NETWORKS
from netqos.rig.node import Rig
from netqos.rig.probes import outward


def main() -> None:
    """Build the rig and remove it when the shell exits."""
    parser = argparse.ArgumentParser(prog="python -m netqos.rig", description=__doc__)
    parser.add_argument("network", choices=NETWORKS, help="how the pods are connected")
    parser.add_argument(
        "pods", nargs="*", default=["web", "db", "batch"], help="pod names (default: web db batch)"
    )
    arguments = parser.parse_args()
    reexec_in_user_namespace()
    with Rig(arguments.pods, network=NETWORKS[arguments.network]) as rig:
        sys.stdout.write("\n".join(describe(rig)) + "\n")
        sys.stdout.flush()
        subprocess.run(rig.node.command([os.environ.get("SHELL", "sh")]), check=False)


def describe(rig: Rig) -> list[str]:
    """List the command that enters each namespace, and each pod's packet paths."""
    namespaces = {
        "wire": rig.wire,
        "node": rig.node,
        **({"remote": rig.remote} if rig.remote else {}),
        **rig.pods,
    }
    lines = [f"{name:10} {_enter(namespace)}" for name, namespace in namespaces.items()]
    for name in rig.pods:
        lines += ["", f"{name}: {', '.join(rig.addresses(name))}"]
        lines += [f"  {path.name}, via {path.uplink}" for path in outward(rig, name)]
    return lines


def _enter(namespace: Namespace) -> str:
    return f"nsenter --net={namespace.path} -- bash"


if __name__ == "__main__":
    main()
