"""Attach a monitor's BPF programs to the pods' devices, and log why that fails."""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet

from netqos.host.evidence.origins import Origin
from netqos.host.pod_programs import PodPrograms
from netqos.telemetry.logs import get_logger


async def watch_and_log(
    programs: PodPrograms, devices: AbstractSet[int], origins: Mapping[int, Origin]
) -> None:
    """Call `PodPrograms.watch`. A problem is logged once, however many devices have it and however long it lasts."""
    known_problems = set(programs.problems.values())
    await programs.watch(devices, origins)
    for problem in sorted(set(programs.problems.values()) - known_problems):
        get_logger("netqos.daemon").warning(
            "programs-not-attached", purpose=programs.PURPOSE, problem=problem
        )
