"""Render a report as one HTML page that loads nothing and runs no script."""

from __future__ import annotations

from base64 import b64encode
from datetime import UTC, datetime
from importlib.resources import files
from statistics import median

from jinja2 import Environment, StrictUndefined

from netqos.cli.output.findings import summarized
from netqos.cli.output.format import rate, safe, span
from netqos.cli.report import charts
from netqos.cli.report.model import Report, Timeline
from netqos.model.levels import Level

MAX_PODS = 20


def render(report: Report) -> str:
    """Return the page. Every value is escaped, and control characters are shown as in the terminal."""

    def chart(timeline: Timeline) -> str:
        return b64encode(charts.draw(timeline, is_simulated=report.is_simulated).encode()).decode()

    environment = Environment(autoescape=True, undefined=StrictUndefined, finalize=_printable)
    environment.filters |= {
        "rate": rate,
        "span": span,
        "utc": _utc,
        "chart": chart,
        "resolution": _resolution,
    }
    template = environment.from_string(files(__package__).joinpath("page.html").read_text("utf-8"))
    pods = sorted(report.pods, key=lambda pod: (-sum(bps or 0 for bps in pod.rates_bps.values()), pod.name))
    return template.render(
        report=report, levels=list(Level), pods=pods[:MAX_PODS], findings=summarized(report.findings)
    )


def _printable(value: object) -> str:
    return "\n".join(map(safe, str(value).expandtabs(4).split("\n")))


def _utc(unix_s: float) -> str:
    return datetime.fromtimestamp(max(0, unix_s), UTC).strftime("%Y-%m-%d %H:%M:%S")


def _resolution(timeline: Timeline) -> str:
    return span(median(mean.window_s for stretch in timeline.stretches() for mean in stretch))
