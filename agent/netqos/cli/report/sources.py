"""Collect the content of a report from a live daemon, a recording or a simulation."""

from __future__ import annotations

import math
import sys
from dataclasses import replace
from pathlib import Path

from netqos.cli.client import InputRejected, Json, StatusClient
from netqos.cli.commands.base import expect_schema
from netqos.cli.commands.pods import measure
from netqos.cli.commands.replay import RecordedLines
from netqos.cli.commands.simulate import load_scenario, run_scenario
from netqos.cli.output.decisions import unit as unit_title
from netqos.cli.output.progress import Progress
from netqos.cli.output.screen import Screen
from netqos.cli.output.summary import DIRECTION_NAMES, full_name
from netqos.cli.report.model import PodRates, Report, Timeline
from netqos.cli.text_file import display_name
from netqos.errors import Rejected
from netqos.model.levels import Direction, PerLevel
from netqos.recording.format import DAMAGED_HINT, Gap, Header, RecordedRound, RoundReader, is_valid_timestamp
from netqos.simulation.predict import STEP_S, Prediction
from netqos.status.rates.means import Mean, RateLog, guarantees_bps

MAX_RATE_BPS = 10**16
_NOT_A_RECORDING = "netqosctl record FILE makes a recording; for a scenario, use --scenario"


def notice(severity: str, subject: str, message: str, hint: str = "") -> Json:
    """Build an entry for the findings section about the report's own source. It has no finding code."""
    return {"severity": severity, "code": "", "subject": subject, "message": message, "hint": hint}


def from_daemon(client: StatusClient, since_s: float) -> Report:
    """Read the daemon's recent means, findings and override changes, and measure the pods for a second."""
    status = client.get("/v1/status")
    since = f"{since_s:.6f}"
    with expect_schema():
        pods = measure(client)
        points = client.get("/v1/rates", since_s=since)["points"]
        means: dict[str, list[Mean]] = {}
        for point in points:
            means.setdefault(unit_title(point), []).append(_mean_of_point(point))
        unenforced = [
            notice("warning", DIRECTION_NAMES[key], f"not enforced: {direction_status['not_enforced']}")
            for key, direction_status in status["directions"].items()
            if direction_status["not_enforced"]
        ]
        return Report(
            title=status["node"],
            source=f"live from netqosd {status['version']}",
            timelines=[Timeline(title=title, means=means[title]) for title in sorted(means)],
            pods=[
                PodRates(
                    name=full_name(pod),
                    level=pod["level"],
                    rates_bps=rates,
                    limits_bps={key: pod["limits"][name]["bps"] for key, name in DIRECTION_NAMES.items()},
                )
                for pod, rates in pods
            ],
            pods_note="Means of the second in which the report was made.",
            findings=[
                *status["findings"],
                *unenforced,
                *(finding for backend in status["backends"].values() for finding in backend["findings"]),
                *(finding for pod, _ in pods for finding in pod["findings"]),
            ],
            overrides=client.get("/v1/history", since_s=since, changes="true")["overrides"],
        )


def _mean_of_point(point: Json) -> Mean:
    return Mean(
        at_s=point["unix_s"],
        window_s=point["window_s"],
        rates_bps=PerLevel(*point["rates_bps"].values()),
        ceilings_bps=PerLevel(*point["ceilings_bps"].values()),
        guarantees_bps=PerLevel(*point["guarantees_bps"].values()),
        backlog=PerLevel(*point["backlog"].values()),
        contention=point["contention"],
        room_bps=point["room_bps"],
        unenforced=point["unenforced"],
    )


def from_recording(path: Path) -> Report:
    """Average a recording's ticks into one-second means."""
    log = RateLog(max_buckets=sys.maxsize)
    gaps = []
    head = None
    with RecordedLines(path) as lines, Progress(sys.stderr) as progress:
        try:
            for entry in RoundReader().read(lines):
                if isinstance(entry, Header):
                    head = entry
                elif isinstance(entry, Gap):
                    gaps.append(notice("warning", "recording", f"has a gap: {entry.why}"))
                elif head is not None:
                    _add_round(log, head, entry)
                progress.update(path.name, lines.share)
        except Rejected as problem:
            raise InputRejected(
                f"{path} {problem.subject}: {problem.message}",
                hint=problem.hint if head else _NOT_A_RECORDING,
            ) from None
    if head is None:
        raise InputRejected(f"{path} is empty", hint="netqosctl record FILE makes one")
    if lines.cut_off:
        gaps.append(notice("warning", "recording", f"line {lines.cut_off} is truncated"))
    timelines = [
        Timeline(title=f"{unit.direction.pod_word} {unit.device}", means=means)
        for unit, means in log.series(-math.inf).items()
    ]
    return Report(
        title=head.node,
        source=f"recording {path.name}, made with netqos {head.netqos}",
        timelines=sorted(timelines, key=lambda timeline: timeline.title),
        pods_note="A recording holds the levels' rates, but not the pods'.",
        findings=gaps,
        no_findings_note="Unknown: a recording does not hold the daemon's findings.",
    )


def _add_round(log: RateLog, head: Header, recorded: RecordedRound) -> None:
    """Add a round's decisions with Unix times, because the monotonic clock restarts at a reboot."""
    for decision in recorded.decisions:
        unix_s = head.unix_s + decision.at_s - head.at_s
        policy = recorded.policies.get(decision.unit)
        bands = () if policy is None else (policy.total_bps, *(band.guarantee_bps for band in policy.bands))
        rates = (*decision.rates_bps, *decision.ceilings_bps, *(decision.guarantees_bps or ()), *bands)
        if (
            policy is None
            or not (0 < decision.elapsed_s < 3600 and is_valid_timestamp(unix_s))
            or not all(0 <= rate_bps <= MAX_RATE_BPS for rate_bps in (*rates, decision.room_bps or 0))
        ):
            message = "the control loop cannot have produced these values"
            raise Rejected(message, subject=f"line {recorded.line}", hint=DAMAGED_HINT)
        log.add(replace(decision, at_s=unix_s), policy)
    log.collect()


def from_scenario(screen: Screen, name: str) -> Report:
    """Simulate a scenario."""
    scenario = load_scenario(name)
    predictions = run_scenario(screen, scenario)
    return Report(
        title=Path(display_name(name)).name,
        source="simulation: a prediction, not a measurement",
        is_simulated=True,
        timelines=[_timeline(prediction) for prediction in predictions if prediction.moments],
        pods=_workloads(predictions),
        pods_note="Each workload's highest rate in any phase of constant demand.",
        findings=[
            *(
                notice(finding.severity.value, finding.subject, finding.message, finding.hint)
                for finding in scenario.notices
            ),
            *(notice("info", key, "is not simulated") for key in scenario.unused),
        ],
    )


def _timeline(prediction: Prediction) -> Timeline:
    means = [
        Mean(
            at_s=moment.at_s,
            window_s=STEP_S,
            rates_bps=moment.levels_bps,
            ceilings_bps=moment.ceilings_bps,
            guarantees_bps=guarantees_bps(moment.decision, prediction.bands, prediction.total_bps),
            backlog=moment.decision.backlogged.map(float),
            contention=float(moment.decision.contention),
            room_bps=moment.decision.room_bps or prediction.total_bps,
        )
        for moment in prediction.moments
    ]
    return Timeline(title=prediction.direction.pod_word, means=means)


def _workloads(predictions: tuple[Prediction, ...]) -> list[PodRates]:
    rates_by_workload: dict[str, PodRates] = {}
    keys = [direction.value for direction in Direction]
    for prediction in predictions:
        for member in prediction.traffic.members:
            empty = PodRates(
                name=member.name,
                level=member.level.name,
                rates_bps=dict.fromkeys(keys),
                limits_bps=dict.fromkeys(keys),
            )
            row = rates_by_workload.setdefault(member.name, empty)
            key = prediction.direction.value
            row.rates_bps[key] = max(phase.workloads_bps[member.name] for phase in prediction.phases)
            row.limits_bps[key] = member.limit_bps
    return list(rates_by_workload.values())
