"""The benchmark's cases, which are a backend and a seed each, and its report."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from pathlib import Path

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from bench.scenarios.drawing import draw, draw_on_line, with_own_service, without_shared_limit
from bench.scenarios.judging import TOLERANCES, Check, Violation, judge, summary
from bench.scenarios.model import Scenario
from bench.scenarios.running import run
from netqos.testing.states import M
from testbed.environment import is_virtual_time
from testbed.features import find
from testbed.namespaces.rack_lines import CLOUD, POLICED, RACK, RACK_1G, RACK_25G, Line
from testbed.vm.calls import in_virtual_time

_SEEDS = {"tc": 60, "ebpf": 8}
_FAST_SEEDS = 16
_FAST_TOTAL_BPS = 9800 * M
_SEEDS_BY_LINE = {
    RACK: range(9),
    CLOUD: range(9, 18),
    RACK_25G: range(18, 20),
    RACK_1G: range(20, 24),
    POLICED: range(24, 28),
}


@dataclass(frozen=True, slots=True)
class Case:
    """A backend and a seed. `--case 'tc 07'` selects one, and `--case 'tc [0-2]?'` the first thirty.

    A case that `is_fast` has a line of 10G, and a NIC with several queues. One on a data centre's `line` has a busy
    service, and always runs in virtual time: `--case 'ebpf on'`.
    """

    backend: str
    seed: int
    is_fast: bool = False
    line: Line | None = None

    @property
    def group(self) -> str:
        """The name under which the report counts the case."""
        if self.line:
            return f"{self.backend} on {self.line}"
        return f"{self.backend} at 10G" if self.is_fast else self.backend

    def __str__(self) -> str:
        return f"{self.group} {self.seed:02}"


def scenarios(options: Options) -> list[Figure]:
    """Run each scenario once, whatever `--runs` says, and print its violations when it ends."""
    backends = list(_SEEDS)
    if not find("fq").is_present:
        backends.remove("ebpf")
        say(
            "ebpf needs fq, which this kernel lacks; use ./dev vm --virtual-time python -m bench scenarios --case ebpf"
        )
    cases = [Case(backend, seed) for backend in backends for seed in range(_SEEDS[backend])]
    cases += [Case(backend, seed, is_fast=True) for backend in backends for seed in range(_FAST_SEEDS)]
    # The cases on lines run only if named, because they may need to build a kernel.
    if any("on" in pattern for pattern in options.cases):
        for backend, (line, seeds) in product(_SEEDS, _SEEDS_BY_LINE.items()):
            cases += [Case(backend, seed, line=line) for seed in seeds]
    chosen = options.chosen(cases)
    results = {case: _run_case(case) for case in chosen if not case.line}
    on_lines = [case for case in chosen if case.line]
    results.update(
        zip(on_lines, in_virtual_time([partial(_run_case, case) for case in on_lines]), strict=True)
    )
    return figures(results)


def figures(results: Mapping[Case, Sequence[Violation]]) -> list[Figure]:
    """Count the scenarios that fail each check, and name their seeds."""
    case_figures = []
    for group in dict.fromkeys(case.group for case in results):
        own = {case.seed: violations for case, violations in results.items() if case.group == group}
        for check in Check:
            faulty = _seeds(own, check, is_stalled=False)
            stalled = [seed for seed in _seeds(own, check, is_stalled=True) if seed not in faulty]
            notes = {"seeds": faulty, "stalled": stalled}
            case_figures.append(
                Figure(
                    bench="scenarios",
                    what=f"{group}, {check.value}: scenarios with a fault",
                    unit=f"of {len(own)}",
                    runs=(len(faulty),),
                    target=at_most(0),
                    note="; ".join(f"{title} {', '.join(seeds)}" for title, seeds in notes.items() if seeds),
                )
            )
    return case_figures


def _seeds(results: Mapping[int, Sequence[Violation]], check: Check, *, is_stalled: bool) -> list[str]:
    return [
        f"{seed:02}"
        for seed, violations in results.items()
        if any(violation.check is check and violation.is_stalled == is_stalled for violation in violations)
    ]


def _is_emulated() -> bool:
    """Recognise QEMU's name for the CPU that `./dev vm` emulates."""
    return "Nehalem Class" in Path("/proc/cpuinfo").read_text(encoding="utf-8")


def _draw(case: Case) -> Scenario:
    if case.line:
        return draw_on_line(case.seed, case.line)
    scenario = draw(
        case.seed,
        max_total_bps=200 * M if _is_emulated() else 1000 * M,
        fixed_total_bps=_FAST_TOTAL_BPS if case.is_fast else None,
    )
    if is_virtual_time():
        scenario = without_shared_limit(scenario)
    return with_own_service(scenario) if find("fq_codel").is_present else scenario


def _run_case(case: Case) -> list[Violation]:
    scenario = _draw(case)
    say(f"{case}: {scenario}".replace("\n", "\n  "))
    start_s = time.monotonic()
    unshaped, shaped = run(scenario, case.backend)
    violations = judge(scenario, shaped=shaped, unshaped=unshaped, tolerance=TOLERANCES[case.backend])
    for line in summary(scenario, shaped=shaped, unshaped=unshaped):
        say(f"{case}: {line}")
    for violation in violations:
        say(f"{case}: {violation}")
    faults = sum(not violation.is_stalled for violation in violations)
    say(f"{case}: faults {faults}, stalls {len(shaped.stalls)}, {time.monotonic() - start_s:.0f} s")
    return violations
