"""The steps of one node's check: no limit, a limit, and a live change of the limit and the level."""

from __future__ import annotations

import time
from dataclasses import dataclass

from netqos.cli.client import Json, NotFound, Problem
from netqos.cli.commands.base import expect_schema
from netqos.cli.kubectl.access.client import Forbidden, Kubectl
from netqos.cli.kubectl.commands.check import probe, verdicts
from netqos.cli.kubectl.probe_pods import APPLY_S, ProbePods
from netqos.cli.output.decisions import short
from netqos.cluster.model.documents import text
from netqos.koordinator.annotations import NET_QOS_CLASS
from netqos.model.levels import Direction

FIRST_LIMIT_BPS, SECOND_LIMIT_BPS = 10_000_000, 5_000_000
"""The second is lower, so that a limit which stays as it was fails."""

_MIN_UNLIMITED_BPS = verdicts.HEADROOM * FIRST_LIMIT_BPS
_DIRECTIONS = {direction.pod_word: direction for direction in Direction}


@dataclass(frozen=True, slots=True, kw_only=True)
class Steps:
    """Adds each measurement to `result` as it is made, so that an error keeps the earlier ones."""

    kubectl: Kubectl
    agent: Json
    pods: ProbePods
    pod: Json
    receiver: tuple[str, int]
    result: Json

    def run(self) -> None:
        """Take all steps."""
        unlimited = self._measure_unlimited()
        for direction, bps in unlimited.items():
            verdict = verdicts.BASELINE if bps >= _MIN_UNLIMITED_BPS else verdicts.INCONCLUSIVE
            self.result["measurements"].append(
                _measurement("no limit", direction, None, bps, verdict=verdict)
            )
        self._check_limit("limit", FIRST_LIMIT_BPS, unlimited)
        try:
            self.pods.annotate(self.pod, {NET_QOS_CLASS: "l2"})
        except Problem as problem:
            self._note(f"the pod may not move to L2: {problem.message}")
        self._check_limit("live change", SECOND_LIMIT_BPS, unlimited)
        levels = {row["level"] for row in self.result["levels"]}
        if len(levels) == 1:
            self._note(f"a change of level is not checked: the pod's namespace keeps it in {levels.pop()}")

    def _note(self, note: str) -> None:
        if note not in self.result["notes"]:
            self.result["notes"].append(note)

    def _measure(self) -> dict[str, int]:
        """Return the pod's rates to and from the receiver, in bits per second."""
        extra_s = 2 * (probe.WARM_UP_S + probe.MEASURE_S + probe.TIMEOUT_S)
        egress, ingress = self.pods.run(
            self.pod, "measure", *map(str, self.receiver), extra_s=extra_s
        ).split()
        return {"egress": int(egress), "ingress": int(ingress)}

    def _measure_unlimited(self) -> dict[str, int]:
        """Measure again after a failure or a low rate: a new pod's process and routes can lag behind its status."""
        try:
            rates = self._measure()
            if min(rates.values()) >= _MIN_UNLIMITED_BPS:
                return rates
        except Forbidden:
            raise
        except Problem:
            time.sleep(2)
        try:
            return self._measure()
        except Problem as problem:
            hint = f"check that no NetworkPolicy or firewall blocks TCP port {self.receiver[1]}"
            problem.hint = problem.hint or hint
            raise

    def _check_limit(self, step: str, limit_bps: int, unlimited: dict[str, int]) -> None:
        self.pods.annotate(
            self.pod, {f"koordinator.sh/{name}-bandwidth": short(limit_bps) for name in _DIRECTIONS}
        )
        with expect_schema():
            before = self._wait_for_limit(limit_bps)
            not_enforced = self._not_enforced(before) if before else set()
            rows = self._measure_limited(step, limit_bps, unlimited)
            if any(_is_doubtful(row, not_enforced) for row in rows):
                before = before and self._explain()
                rows = self._measure_limited(step, limit_bps, unlimited)
            self.result["measurements"] += rows
            if before:
                self._check_levels(rows, before)

    def _measure_limited(self, step: str, limit_bps: int, unlimited: dict[str, int]) -> list[Json]:
        rows = []
        for direction, bps in self._measure().items():
            verdict = verdicts.judge(rate_bps=bps, limit_bps=limit_bps, unlimited_bps=unlimited[direction])
            rows.append(_measurement(step, direction, limit_bps, bps, verdict=verdict))
        return rows

    def _check_levels(self, rows: list[Json], before: Json) -> None:
        after = self._explain()
        for row in rows:
            name = row["direction"]
            verdict, reason = verdicts.judge_level(
                before, after, direction=_DIRECTIONS[name], rate_bps=row["rate_bps"]
            )
            self.result["levels"].append(
                {"step": row["step"], "direction": name, "level": after["pod"]["level"], "verdict": verdict}
            )
            if reason:
                self._note(f"the {name} level is not checked: {reason}")

    def _explain(self) -> Json:
        return self.kubectl.ask(self.agent, "explain", text(self.pod, "metadata", "uid"))

    def _wait_for_limit(self, limit_bps: int) -> Json | None:
        """Return the agent's explanation of the pod once it has the limit. Otherwise note why not."""
        end_s = time.monotonic() + APPLY_S
        while True:
            try:
                explained = self._explain()
            except NotFound:
                reason = "the agent does not know the pod"
            except Problem as problem:
                self._note(
                    "; ".join(filter(None, (f"the agent cannot be asked: {problem.message}", problem.hint)))
                )
                return None
            else:
                missing = [
                    name for name in _DIRECTIONS if explained["pod"]["limits"][name]["bps"] != limit_bps
                ]
                if not missing:
                    return explained
                reason = (
                    f"the agent has not taken the {' and '.join(missing)} limit from the pod's annotation"
                )
            if time.monotonic() > end_s:
                self._note(reason)
                return None
            time.sleep(0.5)

    def _not_enforced(self, explained: Json) -> set[str]:
        """Note and return the directions whose limit the agent reports as not enforced."""
        limits = {
            name: limit for name, limit in explained["pod"]["limits"].items() if not limit["enforced_by"]
        }
        for name, limit in limits.items():
            self._note(f"the agent does not enforce the {name} limit: {limit['not_enforced']}")
        return set(limits)


def _measurement(step: str, direction: str, limit_bps: int | None, rate_bps: int, *, verdict: str) -> Json:
    return {
        "step": step,
        "direction": direction,
        "limit_bps": limit_bps,
        "rate_bps": rate_bps,
        "verdict": verdict,
    }


def _is_doubtful(row: Json, not_enforced: set[str]) -> bool:
    """Return whether a stall or a late agent could explain a miss. An excess that the agent expects is certain."""
    verdict: str = row["verdict"]
    return verdict == verdicts.TOO_LOW or (
        verdict == verdicts.EXCEEDED and row["direction"] not in not_enforced
    )
