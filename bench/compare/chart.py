"""Draw the comparison as SVG: one panel per enforcer and direction, with each level's rate over time."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from xml.sax.saxutils import escape

from bench.compare.results import Contestant, Picture, Result
from bench.compare.script import NODE, source_name
from netqos.model.levels import Direction, Level

WIDTH = 1180
_LEFT = 150
_TOP = 74
_BOTTOM = 34
_PANEL = 490
_ROW = 104
_GAP = 20
_HEADROOM = 1.35
_COLORS = {Level.L0: "#0072b2", Level.L1: "#009e73", Level.L2: "#d55e00"}  # Okabe and Ito, as in the demo
_NODE_COLOR = "#7b8794"
_STYLE = """<style>
text { font: 12px system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: #1f2933 }
.title { font-size: 17px; font-weight: 600 }
.name { font-weight: 600; font-size: 13px }
.small { font-size: 10.5px; fill: #5f6c7b }
.promise { fill: none; stroke: #1f2933; stroke-width: 1; stroke-dasharray: 4 4; opacity: .55 }
.total { stroke: #9aa5b1; stroke-width: 1 }
.mark { stroke: #cbd2d9; stroke-width: 1 }
.rate { fill: none; stroke-width: 1.8; stroke-linejoin: round }
</style>"""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Panel:
    """One panel's position and scale, which map seconds and bits per second to SVG coordinates."""

    left: float
    top: float
    seconds: float
    max_bps: float

    def x(self, at_s: float) -> float:
        return round(self.left + _PANEL * min(1.0, at_s / self.seconds), 1)

    def y(self, bps: float) -> float:
        return round(self.top + _ROW * (1 - min(1.0, bps / self.max_bps)), 1)


def draw(result: Result) -> str:
    """Return the SVG document. Enforcers without a recorded run are omitted."""
    shown = [
        (contestant, contestant.picture)
        for contestant in result.contestants
        if contestant.picture is not None
    ]
    height = _TOP + len(shown) * (_ROW + _GAP) + _BOTTOM
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">',
        "<title>The same traffic under each enforcer</title>",
        _STYLE,
        f'<rect width="{WIDTH}" height="{height}" rx="8" fill="#ffffff"/>',
        *_head(result),
    ]
    for row, (contestant, picture) in enumerate(shown):
        parts += _row(result.policy, contestant, picture, top=_TOP + row * (_ROW + _GAP))
    note = "seconds; Mbit/s at the receiver, every 100 ms; dashed: each level's guarantee; grey: the total"
    parts += [_text(_LEFT, height - 12, note, kind="small"), "</svg>"]
    return "\n".join(parts) + "\n"


def _head(result: Result) -> Iterator[str]:
    yield _text(24, 30, "One bulk flow per level: the same traffic under each enforcer", kind="title")
    for index, level in enumerate(Level):
        x = 640 + 60 * index
        yield f'<rect x="{x}" y="22" width="18" height="4" rx="2" fill="{_COLORS[level]}"/>'
        yield _text(x + 23, 29, level.name)
    yield f'<rect x="820" y="22" width="18" height="4" rx="2" fill="{_NODE_COLOR}"/>'
    yield _text(843, 29, "the node itself")
    for direction in Direction:
        total = result.policy[direction.value]["total_bps"] / 1e6
        yield _text(
            _panel_left(direction), _TOP - 14, f"{direction.pod_word}, total {total:g} Mbit/s", kind="name"
        )


def _row(policy: Mapping[str, Any], contestant: Contestant, picture: Picture, *, top: float) -> Iterator[str]:
    yield _text(24, top + 20, contestant.name, kind="name")
    for direction in Direction:
        side = policy[direction.value]
        names = [source_name(direction, level) for level in Level]
        seconds = max(len(picture.rates_bps[name]) for name in names) * picture.bin_s
        panel = _Panel(
            left=_panel_left(direction), top=top, seconds=seconds, max_bps=side["total_bps"] * _HEADROOM
        )
        yield from _frame(panel, picture, side)
        for level in reversed(Level):
            yield _line(panel, picture, source_name(direction, level), _COLORS[level])
        if direction is Direction.RX:
            yield _line(panel, picture, NODE, _NODE_COLOR)


def _panel_left(direction: Direction) -> float:
    return _LEFT + list(Direction).index(direction) * (_PANEL + 40)


def _frame(panel: _Panel, picture: Picture, side: Mapping[str, Any]) -> Iterator[str]:
    right = panel.left + _PANEL
    bottom = panel.top + _ROW
    yield f'<rect x="{panel.left}" y="{panel.top}" width="{_PANEL}" height="{_ROW}" fill="#f7f9fb"/>'
    for at_s, label in picture.marks:
        yield f'<path class="mark" d="M{panel.x(at_s)} {panel.top}V{bottom}"/>'
        yield _text(panel.x(at_s) + 3, panel.top + 10, label, kind="small")
    yield f'<path class="total" d="M{panel.left} {panel.y(side["total_bps"])}H{right}"/>'
    for level in side["levels"].values():
        yield f'<path class="promise" d="M{panel.left} {panel.y(level["guarantee_bps"])}H{right}"/>'
    for share in (0, 0.5, 1):
        bps = share * side["total_bps"]
        yield _text(panel.left - 4, panel.y(bps) + 3, f"{bps / 1e6:g}", kind="small", anchor="end")
    for second in range(0, int(panel.seconds) + 1, 2):
        yield _text(panel.x(second), bottom + 12, str(second), kind="small", anchor="middle")


def _line(panel: _Panel, picture: Picture, name: str, color: str) -> str:
    points = " ".join(
        f"{panel.x((index + 0.5) * picture.bin_s)},{panel.y(rate)}"
        for index, rate in enumerate(picture.rates_bps[name])
    )
    return f'<polyline class="rate" points="{points}" stroke="{color}"/>'


def _text(x: float, y: float, text: str, *, kind: str = "", anchor: str = "start") -> str:
    chosen = f' class="{kind}"' if kind else ""
    placed = f' text-anchor="{anchor}"' if anchor != "start" else ""
    return f'<text x="{round(x, 1)}" y="{round(y, 1)}"{chosen}{placed}>{escape(text)}</text>'
