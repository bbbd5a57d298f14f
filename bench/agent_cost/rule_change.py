"""`python -m bench.agent_cost.rule_change`: the CPU cost of one change on a node with 4,000 rule classes.

The node has 500 limited pods with four rules per direction, all on one device. With `--devices`, each pod has its
own, which is created and deleted ahead of the pod. The reconciler, tc backend and two published files run in this
process to isolate their CPU time, which covers the change and the drift check a third of a second later. `--profile
CHANGE` profiles one kind of change.
"""

from __future__ import annotations

import argparse
import asyncio
import cProfile
import pstats
import statistics
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from bench.harness import crowd
from netqos.host.clock import SystemClock
from netqos.model.ids import PodUid
from netqos.model.inputs import PodFacts
from netqos.model.levels import Level, PerDirection
from netqos.model.rules import PortMatch, PortRange, Rule
from netqos.rig.node import Rig
from netqos.runtime.inputs.host_facts import HostFacts
from netqos.runtime.startup.validation import parse_and_validate
from netqos.runtime.startup.wiring import Components, Hooks, make_components

PODS = 500
RULES = 4
ROUNDS = 7
M = 1_000_000
REST_S = 0.7
"""A pause long enough for the backend's cached state to be rechecked."""

_CONFIG = """
node: {{bandwidth: {{tx: 10G, rx: 8G}}}}
policy: {{enable: true}}
kubernetes: {{enable: "off"}}
paths: {{net: {folder}/net, state: {folder}/state, socket: {folder}/socket}}
"""

Pods = tuple[PodFacts, ...]


def main() -> None:
    """Print a table of medians."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--devices", action="store_true")
    parser.add_argument("--profile", default="", choices=("", *_CHANGES))
    arguments = parser.parse_args()
    with Rig(pods=(crowd.NAME,)) as rig:
        if arguments.devices:
            rig.node.run(
                ["ip", "-batch", "-"], text="\n".join(map("\n".join, map(_device, range(PODS)))) + "\n"
            )
        else:
            crowd.add_addresses(rig, PODS)
        took = rig.node.call(_measure, rig.folder, arguments.profile, has_devices=arguments.devices)
    print("| change | CPU time | change | following drift check |")
    print("|---|---|---|---|")
    for name, values in took.items():
        change_ms, check_ms = (statistics.median(times_ms) for times_ms in zip(*values, strict=True))
        print(f"| {name} | {change_ms + check_ms:.0f} ms | {change_ms:.0f} ms | {check_ms:.0f} ms |")


def _measure(folder: Path, profiled: str, *, has_devices: bool) -> Mapping[str, list[tuple[float, float]]]:
    return asyncio.run(_changes(folder, profiled, has_devices=has_devices))


async def _changes(
    folder: Path, profiled: str, *, has_devices: bool
) -> Mapping[str, list[tuple[float, float]]]:
    text = _CONFIG.format(folder=folder)
    parts = make_components(parse_and_validate((("bench", text),)), SystemClock(), Hooks())
    await HostFacts(parts.node, parts.inputs.settings.value, parts.clock).read(parts.inputs)
    all_pods = tuple(_pod(number, address) for number, address in enumerate(crowd.addresses(PODS)))
    parts.inputs.pods.set(all_pods)
    began_s = time.process_time()
    await parts.reconciler.run_pass()
    times_by_change = {
        "none: startup": [((time.process_time() - began_s) * 1000, 0.0)],
        "none: drift check": [],
    }
    for _ in range(ROUNDS):
        times_by_change["none: drift check"].append(
            await _one(parts, parts.inputs.pods.value, has_devices=False)
        )
    for name, pods_of in _CHANGES.items():
        times_by_change[name] = []
        for number in range(ROUNDS):
            profile = cProfile.Profile()
            if name == profiled:
                profile.enable()
            pods = pods_of(parts.inputs.pods.value, number)
            times_by_change[name].append(await _one(parts, pods, has_devices=has_devices))
            profile.disable()
            if name == profiled and number == ROUNDS - 1:
                pstats.Stats(profile).sort_stats("tottime").print_stats(45)
    await parts.reconciler.close()
    return times_by_change


async def _one(parts: Components, pods: Pods, *, has_devices: bool) -> tuple[float, float]:
    """Return the CPU milliseconds to reconcile these pods, and those of the following drift check."""
    await asyncio.sleep(REST_S)
    await parts.reconciler.run_pass()
    before_s = time.process_time()
    if has_devices and len(pods) != len(parts.inputs.pods.value):
        _move_device(len(pods), len(parts.inputs.pods.value))
        await parts.reconciler.run_pass()
    parts.inputs.pods.set(pods)
    await parts.reconciler.run_pass()
    changed_s = time.process_time()
    await asyncio.sleep(REST_S / 2)
    await parts.reconciler.run_pass()
    return (changed_s - before_s) * 1000, (time.process_time() - changed_s) * 1000


def _device(number: int) -> tuple[str, ...]:
    return (
        f"link add d{number} up type veth peer name e{number}",
        f"link set e{number} up",
        f"route add {crowd.addresses(PODS)[number]}/32 dev d{number} scope link",
    )


def _move_device(count: int, before: int) -> None:
    """Delete the last pod's device, or create the next pod's."""
    lines = (f"link del d{count}",) if count < before else _device(before)
    subprocess.run(["ip", "-batch", "-"], input="\n".join(lines) + "\n", text=True, check=True)


def _pod(number: int, address: str) -> PodFacts:
    rules = tuple(_rule(index) for index in range(RULES))
    return PodFacts(
        uid=PodUid(f"{number:08x}-6e65-7471-6f73-000000000000"),
        namespace="",
        name=f"w{number}",
        addresses=(address,),
        direct_level=Level(number % 3),
        direct_limits=PerDirection(tx=(20 + number % 7) * M, rx=(40 + number % 7) * M),
        direct_rules=PerDirection(tx=rules, rx=rules),
    )


def _rule(index: int) -> Rule:
    return Rule(
        matches=(PortMatch(ranges=(PortRange(low=8000 + index, high=8000 + index),)),),
        maximum_bps=(5 + index) * M,
    )


def _remove_pod(pods: Pods, _number: int) -> Pods:
    return pods[:-1]


def _add_pod(pods: Pods, _number: int) -> Pods:
    return (*pods, _pod(len(pods), crowd.addresses(PODS)[len(pods)]))


def _change_limit(pods: Pods, number: int) -> Pods:
    pod = pods[10 + number]
    limits: PerDirection[int | None] = PerDirection(tx=(60 + number) * M, rx=(90 + number) * M)
    return (*pods[: 10 + number], replace(pod, direct_limits=limits), *pods[11 + number :])


def _change_rule(pods: Pods, number: int) -> Pods:
    pod = pods[30 + number]
    rule = replace(_rule(0), matches=(PortMatch(ranges=(PortRange(low=9000 + number, high=9000 + number),)),))
    rules = PerDirection(tx=(rule, *pod.direct_rules.tx[1:]), rx=pod.direct_rules.rx)
    return (*pods[: 30 + number], replace(pod, direct_rules=rules), *pods[31 + number :])


_CHANGES: Mapping[str, Callable[[Pods, int], Pods]] = {
    "one pod less": _remove_pod,
    "one pod more": _add_pod,
    "one limit in both directions": _change_limit,
    "one rule": _change_rule,
}


if __name__ == "__main__":
    main()
