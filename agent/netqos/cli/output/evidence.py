"""Format the verdicts of the pods' traffic."""

from __future__ import annotations

from netqos.cli.client import Json
from netqos.cli.output.screen import Span

_STYLES = {"bypassed": "bad", "verified": "good"}


def verdict_span(verdict: str, prefix: str = "") -> Span:
    """Format one verdict."""
    return Span(prefix + verdict.replace("-", " "), _STYLES.get(verdict, "dim"))


def verdict_counts(counts: Json) -> list[Span]:
    """Format the number of pods with each verdict, such as `2 bypassed`."""
    return [verdict_span(verdict, f"{number} ") for verdict, number in counts.items() if number]


def verdict_notes(pod: Json) -> list[str]:
    """Describe a pod's verdicts in few words. A direction with a result hides one without."""
    verdicts = {direction: entry["verdict"] for direction, entry in pod["evidence"].items()}
    if len(distinct := set(verdicts.values())) == 1:
        return [verdict_span(distinct.pop()).text]
    results = {direction: verdict for direction, verdict in verdicts.items() if verdict in _STYLES}
    return [
        verdict_span(verdict, f"{direction} ").text for direction, verdict in (results or verdicts).items()
    ]
